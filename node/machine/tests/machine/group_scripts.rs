//! The commands of golden scripts that concern groups.
//!
//! | command | meaning |
//! |---|---|
//! | `group G create\|update [start=] [attempts=] [exhausted=park] [rejected=retry\|park] [hunt=]` | an entry that sets the policy |
//! | `group G settle [floor=] [earliest=] [version=] [term=] [join=W] [leave=W] [drained=all] [stop=W] [running=H,..] KEY...` | a report; a KEY is `"HUNT OFFSET [ATTEMPT [park]]"`, with ATTEMPT 0 for unavailable |
//! | `group G replayed OFFSET [ATTEMPT]` | a report on a replay; with ATTEMPT, it has failed |
//! | `group G pause\|resume\|reset [OFFSET]\|hold H\|release H\|skip H OFFSET\|replay\|discard\|release-held [H]\|acknowledge OFFSET\|delete` | an operator's change; `request=` gives it an id |
//! | `group G` | prints the group |
//! | `append ... ack="G WORKER HUNT OFFSET FENCE"` | a batch with an acknowledgement |

use std::fmt::Write as _;

use goldenscript::ArgumentConsumer;
use huntlog_machine::groups::{
    Ack, ConsumerGroup, Control, Failure, GroupChange, Key, KeyProgress, OnExhausted, OnRejected,
    Policy, Replayed, Selection, Settle, Stopping,
};

use crate::golden::{Outcome, list, number, positional};

fn failure(attempt: Option<&str>, park: bool) -> Outcome<Option<Failure>> {
    let attempt = attempt.map(str::parse).transpose()?;
    Ok(attempt.map(|attempt| Failure {
        attempt,
        park,
        delay_ms: (attempt == Failure::UNCOUNTED).then_some(500),
        reason: "no".into(),
    }))
}

pub(crate) fn parse_ack(words: &str) -> Outcome<Ack> {
    let [group, worker, hunt, offset, fence] = words.split(' ').collect::<Vec<_>>()[..] else {
        return Err("an acknowledgement is GROUP WORKER HUNT OFFSET FENCE".into());
    };
    Ok(Ack {
        group: group.into(),
        worker: worker.into(),
        key: Key::new(hunt, ""),
        first_offset: offset.parse()?,
        last_offset: offset.parse()?,
        fence: fence.parse()?,
        replay: false,
    })
}

pub(crate) fn parse_change(
    verb: &str,
    version: u64,
    args: &mut ArgumentConsumer<'_>,
) -> Outcome<GroupChange> {
    let mut settle = Settle {
        term: number(args.take_key("term"), 1)?,
        version: number(args.take_key("version"), version)?,
        floor: number(args.take_key("floor"), 0)?,
        earliest: args.take_key("earliest").map(str::parse).transpose()?,
        left: list(args.take_key("leave")),
        joined: list(args.take_key("join"))
            .into_iter()
            .map(|name| (name, 1))
            .collect(),
        stopping: args.take_key("stop").map(|worker| Stopping {
            worker: worker.into(),
            running: list(args.take_key("running"))
                .iter()
                .map(|hunt| Key::new(hunt, ""))
                .collect(),
        }),
        ..Settle::default()
    };
    let key = |args: &mut ArgumentConsumer<'_>| positional(args).map(|hunt| Key::new(hunt, ""));
    let control = match verb {
        "create" | "update" => {
            let mut policy = Policy::default();
            policy.filter.hunts = list(args.take_key("hunt"));
            policy.max_deliveries = number(args.take_key("attempts"), 3)?;
            if args.take_key("exhausted").is_some() {
                policy.on_exhausted = OnExhausted::ParkEvent;
            }
            policy.on_rejected = match args.take_key("rejected") {
                None => OnRejected::Done,
                Some("park") => OnRejected::Park,
                Some(_) => OnRejected::Retry,
            };
            let start = args.take_key("start").map(str::parse).transpose()?;
            return Ok(match verb {
                "create" => GroupChange::Create { policy, start },
                _ => GroupChange::Update(policy),
            });
        }
        "delete" => return Ok(GroupChange::Delete),
        "settle" => {
            if args.take_key("drained").is_some() {
                settle.drained = (0..=u8::MAX).collect();
            }
            while let Some(words) = args.next_pos() {
                let words: Vec<_> = words.split(' ').collect();
                settle.keys.push(KeyProgress {
                    key: Key::new(words[0], ""),
                    next_offset: words[1].parse()?,
                    failure: failure(words.get(2).copied(), words.len() > 3)?,
                });
            }
            return Ok(GroupChange::Settle(settle));
        }
        "replayed" => {
            let offset = positional(args)?.parse()?;
            settle.replayed.push(Replayed {
                offset,
                failure: failure(args.next_pos(), false)?,
            });
            return Ok(GroupChange::Settle(settle));
        }
        "pause" => Control::Pause("by hand".into()),
        "resume" => Control::Resume,
        "reset" => Control::Reset(args.next_pos().map(str::parse).transpose()?),
        "hold" => Control::Hold(key(args)?, "by hand".into()),
        "release" => Control::Release(key(args)?),
        "skip" => Control::Skip(key(args)?, positional(args)?.parse()?),
        "replay" => Control::Replay(Selection::default()),
        "discard" => Control::Discard(Selection::default()),
        "release-held" => Control::ReleaseHeld(Selection {
            hunt: args.next_pos().unwrap_or_default().into(),
            ..Selection::default()
        }),
        "acknowledge" => Control::AcknowledgeLoss(positional(args)?.parse()?),
        _ => return Err(format!("unknown change {verb}").into()),
    };
    Ok(GroupChange::Control {
        request: number(args.take_key("request"), 0)?,
        control,
    })
}

pub(crate) fn describe(group: &ConsumerGroup) -> Outcome<String> {
    let ConsumerGroup {
        floor,
        incarnation,
        paused,
        gap,
        shards,
        ..
    } = group;
    let mut out =
        format!("floor={floor} incarnation={incarnation} paused={paused:?} gap={gap:?}\n");
    for name in shards.workers.keys() {
        let own = || {
            shards
                .list
                .iter()
                .filter(|shard| shard.owner.as_ref() == Some(name))
        };
        let draining = own().filter(|shard| shard.draining).count();
        let fences: std::collections::BTreeSet<_> = own().map(|shard| shard.fence).collect();
        writeln!(
            out,
            "  worker {name} shares={} draining={draining} fences={fences:?}",
            own().count()
        )?;
    }
    if group.earlier_gap_offsets + group.rejected_effects > 0 {
        let (lost, rejected) = (group.lost_offsets(), group.rejected_effects);
        writeln!(out, "  lost_offsets={lost} rejected_effects={rejected}")?;
    }
    for (key, retained) in &shards.retained {
        writeln!(out, "  retained {key:?} {retained:?}")?;
    }
    for (key, state) in group.keys(None) {
        writeln!(out, "  key {key:?} {state:?}")?;
    }
    for (offset, parked) in group.parked_from(0) {
        writeln!(out, "  @{offset} {parked:?}")?;
    }
    Ok(out)
}
