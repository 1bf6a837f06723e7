//! The plot of ranks over time.

use huntlog_client::proto::ScoreboardFrame;
use plotters::prelude::*;

use crate::output::is_deceptive;

const SIZE: (u32, u32) = (1_200, 640);

/// Draws the ranks of `players` in `frames`, which have all their rows, and returns the SVG.
pub(super) fn draw_ranks(
    hunt: &str,
    players: &[String],
    frames: &[ScoreboardFrame],
) -> Result<String, Box<dyn std::error::Error>> {
    let seconds = |frame: &ScoreboardFrame| {
        frame
            .time
            .map_or(0.0, |it| it.seconds as f64 + f64::from(it.nanos) / 1e9)
    };
    let start = frames.first().map_or(0.0, seconds);
    let span = frames.last().map_or(0.0, seconds) - start;
    let (unit, unit_seconds) = match span {
        ..300.0 => ("seconds", 1.0),
        ..18_000.0 => ("minutes", 60.0),
        _ => ("hours", 3_600.0),
    };
    // Ranks are drawn downwards, and those far from the top lie on the lower edge.
    let lowest = (2 * players.len()).max(10) as f64;
    let line_of = |player: &String| {
        let point = |frame: &ScoreboardFrame| {
            let row = frame.rows.iter().find(|row| row.player == *player)?;
            Some((
                (seconds(frame) - start) / unit_seconds,
                -(row.rank as f64).min(lowest),
            ))
        };
        Vec::from_iter(frames.iter().filter_map(point))
    };
    let label = |text: &str| text.replace(is_deceptive, "?");

    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        area.fill(&WHITE)?;
        let (graph, legend) = area.split_horizontally(SIZE.0 - 200);
        let mut chart = ChartBuilder::on(&graph)
            .caption(label(hunt), ("sans-serif", 22))
            .margin(12)
            .x_label_area_size(44)
            .y_label_area_size(50)
            .build_cartesian_2d(0.0..(span / unit_seconds).max(0.001), -lowest..-0.5)?;
        chart
            .configure_mesh()
            .light_line_style(TRANSPARENT)
            .bold_line_style(BLACK.mix(0.08))
            .x_desc(format!("{unit} of log time"))
            .y_desc("rank")
            .y_label_formatter(&|rank| format!("{:.0}", -rank))
            .draw()?;
        for ((number, player), top) in players.iter().enumerate().zip((48..).step_by(18)) {
            let colour = Palette99::pick(number);
            chart.draw_series(LineSeries::new(line_of(player), colour.stroke_width(2)))?;
            legend.draw(&Rectangle::new(
                [(0, top + 3), (16, top + 9)],
                colour.filled(),
            ))?;
            legend.draw(&Text::new(label(player), (22, top), ("sans-serif", 15)))?;
        }
        area.present()?;
    }
    Ok(svg)
}
