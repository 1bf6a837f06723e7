//! Line charts in SVG. Coordinates are shares of the plot's size, from its top left corner, so a
//! chart fits any width while its text keeps its size.

use std::fmt::Write as _;

use maud::{Markup, html};

pub(super) struct Chart {
    /// The text for those who cannot see the chart.
    pub description: String,
    /// The height and the label of each grid line.
    pub grid: Vec<(f64, String)>,
    /// The labels of the left and the right end.
    pub ends: [String; 2],
    pub lines: Vec<Line>,
    /// The place of a vertical line.
    pub cursor: Option<f64>,
}

pub(super) struct Line {
    /// The points. `None` interrupts the line.
    pub points: Vec<Option<(f64, f64)>>,
    /// The height and the text of a label at the right edge.
    pub label: Option<(f64, String)>,
}

fn percent(share: f64) -> String {
    format!("{:.2}%", share * 100.0)
}

impl Line {
    fn path(&self) -> String {
        let mut path = String::new();
        for run in self.points.split(Option::is_none) {
            for (index, (x, y)) in run.iter().flatten().enumerate() {
                // The step of no length makes a lone point visible.
                let (verb, dot) = if index == 0 { ('M', "h0") } else { ('L', "") };
                write!(path, "{verb}{:.1} {:.1}{dot}", x * 1e3, y * 1e3)
                    .expect("a string grows as needed");
            }
        }
        path
    }
}

impl maud::Render for Chart {
    fn render(&self) -> Markup {
        let is_labelled = self.lines.iter().any(|line| line.label.is_some());
        html! {
            .chart.labelled[is_labelled] { svg role="img" aria-label=(self.description) {
                @for (y, label) in &self.grid {
                    line.grid x1="0" x2="100%" y1=(percent(*y)) y2=(percent(*y)) {}
                    text x="-8" y=(percent(*y)) dy="4" text-anchor="end" { (label) }
                }
                text y="100%" dy="20" { (self.ends[0]) }
                text.end x="100%" y="100%" dy="20" text-anchor="end" { (self.ends[1]) }
                @for (index, line) in self.lines.iter().enumerate() {
                    g class={ "series series-" (index) } {
                        svg viewBox="0 0 1000 1000" preserveAspectRatio="none" { path d=(line.path()) {} }
                        @if let Some((y, label)) = &line.label {
                            circle cx="100%" cy=(percent(*y)) r="3.5" {}
                            // Unlike SVG text, HTML has an ellipsis and takes its direction from the name.
                            foreignObject x="100%" y=(percent(*y)) width="117" height="18" { div dir="auto" { (label) } }
                        }
                    }
                }
                @if let Some(x) = self.cursor {
                    line.cursor x1=(percent(x)) x2=(percent(x)) y1="0" y2="100%" {}
                }
            } }
        }
    }
}
