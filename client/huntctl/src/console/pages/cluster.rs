//! The cluster page: nodes, leaders, load, and the doctor's findings.

use huntlog_client::proto::{GetStatusResponse, PartitionPlacement, Role};
use maud::{Markup, html};
use serde_json::Value;

use super::View;
use crate::command::cluster::{role, typical_replica};
use crate::command::placement::{describe_move, describe_progress, describe_settings, listed};
use crate::command::pool::pool_of;
use crate::console::chart::{Chart, Line};
use crate::console::html::{Tone, badge, bar, cells, command, figure, number, panel, table, text};
use crate::console::limits::{CHART_SPAN, CHECKUP_LIFETIME};
use crate::console::monitor::Checkups;
use crate::console::problem::{Kind, Problem};
use crate::console::query::Query;
use crate::console::routes::Page;
use crate::diagnose::overview::{Checkup, NodeState, Roster};
use crate::output::counted;

pub(in crate::console) fn view(roster: &Roster, checkups: &Checkups) -> View {
    let checkup = checkups.back().expect("never empty");
    let body = html! {
        (summary(roster, checkup))
        .cards { @for node in &roster.nodes { (card(node, roster, checkup)) } }
        @if let Some(refusal) = &checkup.forbidden {
            (panel("Load, disks and the doctor's findings", Problem::new(Kind::Forbidden, refusal)))
        } @else {
            (load(checkups, checkup))
            (panel("The doctor's findings", findings(roster, checkup)))
        }
        (panel("Partitions", partitions(roster)))
    };
    View::titled(&Query::to(Page::Cluster), html! {}, Ok(body))
}

fn summary(roster: &Roster, checkup: &Checkup) -> Markup {
    // The roster notices a dead node sooner, and the checkup a cut between nodes.
    let spare = roster.spare.map(|it| it.min(checkup.spare.unwrap_or(it)));
    let survives = match spare {
        None => badge(Tone::Bad, "unknown"),
        Some(..0.0) => badge(Tone::Bad, "no quorum"),
        Some(..1.0) => badge(Tone::Warning, "no more failures"),
        Some(spare) => badge(Tone::Good, &counted(spare, "more failure")),
    };
    let responding = roster.nodes.iter().filter(|it| it.status.is_ok()).count();
    let partitions = || roster.partitions.iter().map(|it| &it.newest);
    html! {
        dl.figures {
            (figure("Survives", survives))
            (figure("Nodes that respond", format!("{responding} of {}", roster.nodes.len())))
            @if !roster.partitions.is_empty() {
                (figure("Hunts", number(partitions().map(|it| it.hunts).sum::<u64>())))
                (figure("Events", number(partitions().map(|it| it.end_offset).sum::<u64>())))
            }
        }
    }
}

fn readiness(status: &GetStatusResponse) -> Markup {
    let is_ready = !status.partitions.is_empty() && status.partitions.iter().all(|it| it.ready);
    match (status.draining, is_ready && status.quarantined.is_empty()) {
        (true, _) => badge(Tone::Warning, "drained"),
        (false, true) => badge(Tone::Good, "ready"),
        (false, false) => badge(Tone::Warning, "not ready"),
    }
}

fn card(node: &NodeState, roster: &Roster, checkup: &Checkup) -> Markup {
    let partitions = roster.partitions.iter();
    let led = partitions.filter(|it| it.leader == Some(node.id)).count();
    let role = |status: &GetStatusResponse| match (led, typical_replica(status)) {
        (_, None) => "none yet".to_owned(),
        (0, Some(it)) if it.role() == Role::Leader => "leader without a quorum".to_owned(),
        (0, Some(it)) => role(it),
        _ if roster.partitions.len() == 1 => "leader".to_owned(),
        _ => format!("leader of {}", counted(led, "partition")),
    };
    let mut placed = roster.placement.iter().flat_map(|it| &it.nodes);
    let placed = placed.find(|it| it.node_id == node.id);
    let lag = node.lag_entries.map(|it| format!("{} entries", number(it)));
    html! {
        section.panel.leads[led > 0].down[node.status.is_err()] data-node=(node.id) {
            .title {
                h2 { "Node " (node.id) }
                @if placed.is_some_and(|it| it.leaving) { (badge(Tone::Warning, "leaving")) }
                @match &node.status {
                    Ok(status) => (readiness(status)),
                    Err(_) => (badge(Tone::Bad, "does not respond")),
                }
            }
            p.muted { (text(&node.address)) }
            @match &node.status {
                Err(why) => p.small { (text(why)) },
                Ok(status) => dl.facts {
                    (figure("Role", role(status)))
                    @if let Some(it) = placed {
                        @if !it.zone.is_empty() { (figure("Zone", text(&it.zone))) }
                        @if !it.pools.is_empty() { (figure("Pools", text(&it.pools.join(", ")))) }
                    }
                    (figure("Version", text(&status.version)))
                    (figure("Lag", lag.as_deref().unwrap_or("unknown")))
                    @if let Some(&(free, size)) = checkup.disks.get(&node.id) {
                        (figure("Disk", html! {
                            (bar("Disk in use", size - free, size))
                            (format!("{:.1} GB free", free / 1e9))
                        }))
                    }
                },
            }
        }
    }
}

fn load(checkups: &Checkups, latest: &Checkup) -> Markup {
    let rate = latest.events_per_second.map(|it| number(it.round()));
    let [p50, p99] = latest
        .append_ms
        .map(|it| it.map_or("–".to_owned(), |ms| format!("{ms:.1}")));
    html! {
        .columns {
            (panel("Events per second", html! {
                p.legend { span.series-0 { "accepted " b { (rate.as_deref().unwrap_or("–")) } } }
                (chart("Events per second", checkups, &[|it| it.events_per_second]))
            }))
            (panel("Append latency in ms", html! { .latency {
                p.legend {
                    span.series-0 { "median " b { (p50) } }
                    span.series-1 { "p99 " b { (p99) } }
                    @if latest.append_ms[0].is_none() { "no appends just now" }
                }
                (chart("Append latency", checkups, &[|it| it.append_ms[0], |it| it.append_ms[1]]))
            } }))
        }
    }
}

fn chart(what: &str, checkups: &Checkups, series: &[fn(&Checkup) -> Option<f64>]) -> Chart {
    let values = series
        .iter()
        .flat_map(|of| checkups.iter().filter_map(|it| of(it)));
    let highest = values.fold(2.0, f64::max);
    let unit = 10_f64.powf(highest.log10().floor());
    let top = (highest / unit / 2.0).ceil() * 2.0 * unit;
    let line = |of: &fn(&Checkup) -> Option<f64>| {
        let points = checkups.iter().map(|it| {
            let x = 1.0 - it.taken.elapsed().div_duration_f64(CHART_SPAN);
            (x >= 0.0).then_some((x, 1.0 - of(it)? / top))
        });
        Line {
            points: points.collect(),
            label: None,
        }
    };
    let minutes = CHART_SPAN.as_secs() / 60;
    Chart {
        description: format!("{what} over the last {minutes} minutes"),
        grid: [0.0, 0.5, 1.0].map(|y| (y, number(top * (1.0 - y)))).into(),
        ends: [format!("{minutes} min ago"), "now".to_owned()],
        lines: series.iter().map(line).collect(),
        cursor: None,
    }
}

/// Shows a text of the doctor's, in which backticks enclose code.
fn words(value: &Value) -> Markup {
    let parts = value.as_str().unwrap_or_default().split('`').enumerate();
    html! { @for (index, part) in parts {
        @if index % 2 == 1 { code { (text(part)) } } @else { (text(part)) }
    } }
}

fn findings(roster: &Roster, checkup: &Checkup) -> Markup {
    let is_whole = roster.is_led() && roster.nodes.iter().all(|it| it.status.is_ok());
    let is_current = is_whole && checkup.taken.elapsed() < CHECKUP_LIFETIME;
    html! {
        @for finding in &checkup.findings {
            @let list = |key: &str| finding[key].as_array().into_iter().flatten();
            article.finding {
                h3 {
                    @match finding["severity"].as_str().unwrap_or_default() {
                        "info" => (badge(Tone::Plain, "info")),
                        "warning" => (badge(Tone::Warning, "warning")),
                        other => (badge(Tone::Bad, other)),
                    }
                    (words(&finding["meaning"]))
                    code.muted { (words(&finding["id"])) }
                }
                ul { @for evidence in list("evidence") { li {
                    @if evidence["address"].is_string() { (words(&evidence["address"])) ": " }
                    (words(&evidence["text"]))
                } } }
                p { (words(&finding["impact"])) " " (words(&finding["next_step"])) }
                @for line in list("commands").filter_map(Value::as_str) { (command(line)) }
            }
        }
        p.muted {
            @if is_current && checkup.findings.is_empty() { (badge(Tone::Good, "healthy")) " " }
            "Examined " (checkup.taken.elapsed().as_secs()) " s ago."
        }
    }
}

fn moves(partition: &PartitionPlacement) -> Markup {
    html! {
        (describe_move(partition).unwrap_or_default())
        @if let Some(progress) = describe_progress(partition) { ", " (progress) }
        @if !partition.blocked.is_empty() {
            " " (badge(Tone::Warning, "blocked")) " " (text(&partition.blocked))
        }
    }
}

fn partitions(roster: &Roster) -> Markup {
    let pools = roster.any_status().map_or(&[][..], |it| &it.pools);
    let rows = roster.partitions.iter().map(|it| {
        let leader = match it.leader {
            Some(id) => html! { span data-leader=(id) { "Node " (id) } },
            None => badge(Tone::Bad, "none"),
        };
        let it = &it.newest;
        let mut row = cells![
            it.partition,
            leader,
            it.term,
            number(it.hunts),
            number(it.end_offset)
        ];
        if !pools.is_empty() {
            row.extend(cells![text(pool_of(pools, it.partition).unwrap_or("–"))]);
        }
        if let Some(placement) = &roster.placement {
            let placed = placement.partitions.get(it.partition as usize);
            let placed = placed.cloned().unwrap_or_default();
            row.extend(cells![listed(&placed.voter_ids), moves(&placed)]);
        }
        row
    });
    let mut headings = vec!["Partition", "Leader", "~Term#", "Hunts#", "Events#"];
    headings.extend((!pools.is_empty()).then_some("Pool"));
    headings.extend(roster.placement.iter().flat_map(|_| ["On nodes", "Move"]));
    html! {
        @if let Some(it) = &roster.placement {
            p.muted { (describe_settings(it.replicas, it.heal_after)) }
            @for warning in &it.warnings { p { (badge(Tone::Warning, "warning")) " " (text(warning)) } }
        }
        (table("Partitions", &headings, rows, "No node reports a partition."))
    }
}
