//! The plot of each resource's use against the load.

use crate::capacity::Plan;
use plotters::prelude::*;

const STEPS: u32 = 100;
/// The top of the graph, in percent.
const TOP: f64 = 120.0;

/// Draws the healthy cluster up to a little beyond its first bottleneck, and returns the SVG.
pub(super) fn draw(plan: &Plan) -> Result<String, Box<dyn std::error::Error>> {
    let model = plan.model(0);
    let limit = model.bottleneck();
    let end = 1.25 * limit.multiple.clamp(1.0, 1e6);
    let multiples = (1..=STEPS).map(|step| end * f64::from(step) / f64::from(STEPS));
    let samples = Vec::from_iter(multiples.map(|multiple| (multiple, model.at_peak(multiple))));
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (1_000, 640)).into_drawing_area();
        area.fill(&WHITE)?;
        let (resource, times) = (limit.resource, super::report::figure(limit.multiple));
        let caption = format!("First bottleneck: {resource}, at {times} times the peak");
        let mut chart = ChartBuilder::on(&area)
            .caption(caption, ("sans-serif", 22))
            .margin(16)
            .x_label_area_size(44)
            .y_label_area_size(56)
            .build_cartesian_2d(0.0..end, 0.0..TOP)?;
        chart
            .configure_mesh()
            .light_line_style(TRANSPARENT)
            .bold_line_style(BLACK.mix(0.08))
            .x_desc(format!(
                "multiple of the peak, on {}",
                super::report::describe(&plan.deployment)
            ))
            .y_desc("use in percent")
            .draw()?;
        for line in [[(0.0, 100.0), (end, 100.0)], [(1.0, 0.0), (1.0, TOP)]] {
            chart.draw_series(LineSeries::new(line, BLACK.mix(0.5)))?;
        }
        for (position, it) in samples[0].1.iter().enumerate() {
            let colour = HSLColor((position as f64 * 0.618).fract(), 0.75, 0.42).stroke_width(2);
            let points = samples
                .iter()
                .map(|(multiple, uses)| (*multiple, (uses[position].share * 100.0).min(TOP)));
            chart
                .draw_series(LineSeries::new(points, colour))?
                .label(it.resource.to_string())
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 18, y)], colour));
        }
        let mut legend = chart.configure_series_labels();
        legend
            .position(SeriesLabelPosition::UpperLeft)
            .label_font(("sans-serif", 15));
        legend.background_style(WHITE.mix(0.9)).draw()?;
        area.present()?;
    }
    Ok(svg)
}
