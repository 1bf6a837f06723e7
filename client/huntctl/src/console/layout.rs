//! The frame around every view: navigation, the age of the data, and the cluster's troubles.

use huntlog_util::text::printable;
use maud::{DOCTYPE, Markup, html};

use super::html::{tab, text};
use super::limits::{CLUSTER_PAGE_INTERVAL, VIEW_LIFETIME};
use super::query::Query;
use super::routes::Page;
use super::views::Shown;
use crate::diagnose::overview::Roster;

const SECTIONS: [Page; 5] = [
    Page::Cluster,
    Page::Hunts,
    Page::WhatIf,
    Page::Events,
    Page::Groups,
];

pub(super) fn document(query: &Query, shown: &Shown, roster: &Roster) -> Markup {
    let (view, age) = (&shown.view, shown.read_at.elapsed());
    let interval = match query.page {
        Page::Cluster => CLUSTER_PAGE_INTERVAL,
        _ => VIEW_LIFETIME,
    };
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (printable(&view.title)) " · huntlog" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/console.css";
                script type="module" src="/console.js" {}
            }
            body data-interval-ms=(interval.as_millis()) data-age-ms=(age.as_millis()) {
                header {
                    a.brand href="/" { img src="/icon.svg" alt=""; "huntlog" }
                    nav aria-label="Sections" { @for page in SECTIONS {
                        (tab(&Query::to(page), page.title(), page == query.page.section()))
                    } }
                    p.context {
                        @if let Some(status) = roster.any_status() {
                            span { (text(&status.cluster_name)) " as " (text(&status.caller)) }
                        }
                        span { "read " span #age { (age.as_secs()) " s" } " ago" }
                    }
                }
                main {
                    #offline.notice.bad role="alert" hidden {
                        strong { "The console does not answer" }
                        p {
                            "This page is no longer updated. Run " code { "huntctl console" }
                            ", and open the address that it prints."
                        }
                    }
                    #trouble role="status" { (trouble(shown, roster)) }
                    #head { (view.head) }
                    #body { @match &view.body {
                        Ok(body) => (body),
                        Err(problem) => (problem),
                    } }
                }
            }
        }
    }
}

fn trouble(shown: &Shown, roster: &Roster) -> Markup {
    html! {
        @if roster.any_status().is_none() {
            .notice.bad {
                strong { "No node responds" }
                p { "Whatever data this page still shows is from before the outage." }
            }
        } @else if let Some(problem) = &shown.failed {
            (problem)
        } @else if shown.is_stale || !roster.is_led() {
            .notice.bad {
                strong { @if roster.spare < Some(0.0) { "No quorum" } @else { "No leader" } }
                p { "Appends fail or wait. This page shows what the reachable nodes know, which can be out of date." }
            }
        }
    }
}
