//! The plot of ranks over time.

use huntlog_client::proto::ScoreboardFrame;
use huntlog_json::player_name;
use huntlog_util::text::fitted;
use huntlog_util::time::format_time;
use plotters::prelude::*;
use unicode_width::UnicodeWidthStr as _;

use super::moment::Clock;

/// The least size of the graph, the height of a rank, and the width of a wide letter, in pixels.
const GRAPH: (u32, u32) = (1_000, 640);
const RANK_HEIGHT: u32 = 20;
const LETTER_WIDTH: u32 = 12;
const NAME_WIDTH: usize = 48;

/// Draws the ranks of `players` in `frames`, which have all their rows, and returns the SVG. Each
/// name stands at the end of its line, so that no two colours have to be told apart.
pub(super) fn draw_ranks(
    hunt: &str,
    players: &[String],
    frames: &[ScoreboardFrame],
    clock: Clock,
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
        ..432_000.0 => ("hours", 3_600.0),
        _ => ("days", 86_400.0),
    };
    // Ranks are drawn downwards, and those far from the top lie on the lower edge.
    let count = u32::try_from(players.len())?;
    let lowest_rank = (count + count.min(10)).max(10);
    let lowest = f64::from(lowest_rank);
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
    let label = |text: &str| fitted(text, NAME_WIDTH);
    let names = Vec::from_iter(players.iter().map(|player| {
        let mut rows = frames.last().into_iter().flat_map(|frame| &frame.rows);
        match rows.find(|row| row.player == *player) {
            Some(row) => format!("{}. {}", row.rank, label(player_name(row))),
            None => label(player),
        }
    }));
    let widest = u32::try_from(names.iter().map(|it| it.width()).max().unwrap_or(0))?;
    let size = (
        GRAPH.0 + 30 + widest * LETTER_WIDTH,
        GRAPH.1.max(120 + lowest_rank * RANK_HEIGHT),
    );
    let since = frames.first().and_then(|frame| frame.time);
    let since = format_time(&since.unwrap_or_default());
    let clock = match clock {
        Clock::Log => "log time",
        Clock::Occurred => "event time",
    };

    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        area.fill(&WHITE)?;
        let (graph, _) = area.split_horizontally(GRAPH.0);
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
            .x_desc(format!("{unit} of {clock} since {since}"))
            .y_desc("rank")
            .y_label_formatter(&|rank| format!("{:.0}", -rank))
            .draw()?;
        for ((place, player), name) in (1_u32..).zip(players).zip(names) {
            // The golden ratio keeps the hues of neighbours apart.
            let colour = HSLColor((f64::from(place) * 0.618).fract(), 0.75, 0.42);
            chart.draw_series(LineSeries::new(line_of(player), colour.stroke_width(2)))?;
            let (_, y) = chart.backend_coord(&(0.0, -f64::from(place)));
            let x = i32::try_from(GRAPH.0)? - 8;
            area.draw(&Rectangle::new(
                [(x, y - 3), (x + 16, y + 3)],
                colour.filled(),
            ))?;
            area.draw(&Text::new(name, (x + 22, y - 6), ("sans-serif", 15)))?;
        }
        area.present()?;
    }
    Ok(svg)
}
