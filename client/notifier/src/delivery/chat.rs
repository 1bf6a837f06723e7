//! Events as lines in Slack and Discord.

use huntlog_client::proto::{self, ErrorReason, effect::Effect, event::Kind};
use huntlog_client::{CallError, Client};
use huntlog_util::text::printable;
use huntlog_util::time::format_time_if;
use serde_json::{Value, json};
use unicode_segmentation::UnicodeSegmentation as _;

use crate::groups::is_refused_as;
use crate::limits;

/// The present state of an event's hunt and player, which has their names and the rank.
#[derive(Default)]
pub(super) struct Context {
    pub definition: proto::HuntDefinition,
    pub player: proto::Player,
    pub is_hunt_deleted: bool,
    /// Whether the line is for spectators, who get no player's id.
    is_public: bool,
}

impl Context {
    pub(super) async fn read(
        client: &Client,
        event: &proto::Event,
        is_public: bool,
    ) -> Result<Self, CallError> {
        let mut context = Self {
            is_public,
            ..Self::default()
        };
        let request = proto::GetHuntRequest {
            hunt: event.hunt.clone(),
            public_view: is_public,
            ..Default::default()
        };
        let found = client.hunt(request).await;
        // A deleted hunt's remaining events are described by their ids.
        if is_refused_as(&found, ErrorReason::NotFound) {
            context.is_hunt_deleted = true;
            return Ok(context);
        }
        let hunt = found?.hunt.unwrap_or_default();
        context.definition = hunt.definition.unwrap_or_default();
        if !event.player.is_empty() {
            let request = proto::GetPlayerRequest {
                hunt: event.hunt.clone(),
                player: event.player.clone(),
                ..Default::default()
            };
            let found = client.player(request).await;
            // A custom event can name a player who is not registered.
            if !is_refused_as(&found, ErrorReason::NotFound) {
                let found = found?;
                context.player = found.player.unwrap_or_default();
                // An event from before a freeze can be posted during it, and the rank is the live one.
                if is_public && found.as_of.is_some_and(|it| it.frozen) {
                    context.player.row = None;
                }
            }
        }
        Ok(context)
    }

    /// Describes an event as plain text.
    pub(super) fn line(&self, committed: &proto::CommittedEvent) -> String {
        let event = committed.event.clone().unwrap_or_default();
        let kind = huntlog_json::kind_name(&event);
        let document = json!(huntlog_json::Event::from(&event));
        let field = |key: &str| document[kind][key].as_str().unwrap_or_default();

        let hidden = if self.player.hidden { " (hidden)" } else { "" };
        let hides_id = self.is_public && !event.player.is_empty();
        let id = if hides_id { "(no name)" } else { &event.player };
        let player = name(&self.player.display_name, id);
        let who = format!("{player}{hidden}");
        let clue = self
            .definition
            .clues
            .iter()
            .find(|it| it.id == field("clue"));
        let clue = name(clue.map_or("", |it| &it.title), field("clue"));
        let treasure = self
            .definition
            .treasures
            .iter()
            .find(|it| it.id == field("treasure"));
        let treasure = name(treasure.map_or("", |it| &it.title), field("treasure"));
        let rank = self.player.row.as_ref();
        let now = rank
            .map(|it| format!(", now {}", ordinal(it.rank)))
            .unwrap_or_default();
        let effects = || committed.effects.iter().filter_map(|it| it.effect.as_ref());

        let has_solved = effects().any(|effect| matches!(effect, Effect::ClueSolved(_)));
        let win_rank = effects().find_map(|effect| match effect {
            Effect::HuntWon(won) => Some(u64::from(won.rank)),
            _ => None,
        });

        let what = match &event.kind {
            _ if has_solved && win_rank.is_some() => {
                format!("{who} solved {clue} and finished the hunt{now}")
            }
            _ if has_solved => format!("{who} solved {clue}{now}"),
            _ if win_rank.is_some() => match win_rank {
                Some(rank @ 1..) => format!("after an amendment, {who} finished {}", ordinal(rank)),
                _ => format!("after an amendment, {who} finished"),
            },
            Some(Kind::PlayerReassessed(reassessed)) if reassessed.win => {
                format!("after an amendment, {who} has clues to solve again")
            }
            Some(Kind::PlayerReassessed(_)) => {
                format!("an amendment changed the open clues of {who}")
            }
            Some(Kind::ClueAttempted(_)) => format!("{who} gave a wrong answer to {clue}"),
            Some(Kind::TreasureClaimed(_)) => format!("{who} won {treasure}{now}"),
            Some(Kind::TreasureCorrected(corrected)) if corrected.won => {
                format!("after a correction, {who} has {treasure}{now}")
            }
            Some(Kind::TreasureCorrected(_)) => {
                format!("after a correction, {who} no longer has {treasure}{now}")
            }
            Some(Kind::HintTaken(_)) => format!("{who} took a hint for {clue}"),
            Some(Kind::PlayerRegistered(_)) => format!("{who} registered"),
            Some(Kind::PlayerWithdrawn(_)) => format!("{who} withdrew"),
            Some(Kind::PlayerDisqualified(_)) => format!("{who} was disqualified"),
            Some(Kind::PointsAdjusted(it)) => format!("{who} got {:+} points{now}", it.delta),
            Some(Kind::PlayerErased(_)) => format!("{who} was erased"),
            Some(Kind::PlayerRenamed(_)) if committed.erased || hides_id => {
                format!("{who} was renamed")
            }
            // The name in the event may be one that a later event has replaced.
            Some(Kind::PlayerRenamed(_)) => format!("player {} is now called {who}", event.player),
            Some(Kind::PlayerVisibilityChanged(it)) if it.hidden => format!("{player} was hidden"),
            Some(Kind::PlayerVisibilityChanged(_)) => format!("{player} was made visible"),
            Some(Kind::ClueChanged(it)) => {
                let values = [("points", it.points), ("max_attempts", it.max_attempts)];
                let values = values.map(|(key, value)| value.map(|it| format!(", {key} = {it}")));
                let values: String = values.into_iter().flatten().collect();
                format!("clue changed ({clue}{values})")
            }
            Some(
                Kind::HuntRescheduled(proto::HuntRescheduled { ends_at, .. })
                | Kind::HuntReopened(proto::HuntReopened { ends_at, .. }),
            ) => {
                let end = format_time_if(ends_at.as_ref());
                let end = end.map_or("no end".to_owned(), |it| format!("ends at {it}"));
                format!("{} ({end})", kind.replace('_', " "))
            }
            _ => {
                let mut about = vec![who, clue, treasure];
                about.retain(|it| !it.is_empty());
                let about = format!(" ({})", about.join(", "));
                kind.replace('_', " ") + if about == " ()" { "" } else { &about }
            }
        };
        let mut texts = ["answer", "text", "reason"].map(field).into_iter();
        let text = match &event.kind {
            Some(Kind::Custom(custom)) => Some(&*custom.r#type),
            _ => texts.find(|it| !it.is_empty()),
        };
        let text = text.map(|it| format!(": {it}")).unwrap_or_default();
        let hunt = name(&self.definition.title, &event.hunt);
        shorten(&format!("[{hunt}] {what}{text}"), limits::LINE_CHARS_MAX)
    }
}

fn name(title: &str, id: &str) -> String {
    let name = if title.trim().is_empty() { id } else { title };
    shorten(name, limits::NAME_CHARS_MAX)
}

/// Returns `text` as one printable line. An ellipsis shows where it is cut.
fn shorten(text: &str, chars_max: usize) -> String {
    let line = printable(&Vec::from_iter(text.split_whitespace()).join(" "));
    let heads = line.grapheme_indices(true).map(|(end, _)| &line[..end]);
    let head = heads.take_while(|it| it.chars().count() < chars_max).last();
    match line.chars().count() > chars_max {
        true => format!("{}…", head.unwrap_or_default()),
        false => line,
    }
}

fn ordinal(rank: u64) -> String {
    let suffix = match (rank % 100, rank % 10) {
        (11..=13, _) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
        _ => "th",
    };
    format!("{rank}{suffix}")
}

/// Slack shows the block, in which it looks for neither markup nor links. `text` is for
/// notifications. Mentions need the angle brackets that are escaped here.
pub(super) fn for_slack(line: &str) -> Value {
    let text = line
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    json!({
        "text": text,
        "mrkdwn": false,
        "unfurl_links": false,
        "unfurl_media": false,
        "blocks": [{"type": "section", "text": {"type": "plain_text", "text": text, "emoji": false}}],
    })
}

/// Discord has no plain text, so every character of its markup is escaped.
pub(super) fn for_discord(line: &str) -> Value {
    const SUPPRESS_EMBEDS: u32 = 1 << 2;
    let escaped = |c| {
        r"\*_~`|<>[]()#@:/"
            .contains(c)
            .then_some('\\')
            .into_iter()
            .chain([c])
    };
    json!({
        "content": line.chars().flat_map(escaped).collect::<String>(),
        "allowed_mentions": {"parse": []},
        "flags": SUPPRESS_EMBEDS,
    })
}

#[cfg(test)]
mod tests {
    use huntlog_client::event;

    use super::*;

    fn line(name: &str, event: proto::Event) -> String {
        let mut context = Context::default();
        context.player.display_name = name.to_owned();
        context.line(&proto::CommittedEvent {
            event: Some(event),
            ..Default::default()
        })
    }

    #[test]
    fn events_are_formatted_as_chat_lines() {
        let wrong = event::clue_attempted("h", "p", "pier", "eight");
        assert_eq!(
            line("Ada", wrong),
            "[h] Ada gave a wrong answer to pier: eight"
        );
        assert_eq!(line("", event::hunt_started("h")), "[h] hunt started");
        assert_eq!(
            line("", event::custom("h", "p", "ping", "{}")),
            "[h] custom (p): ping"
        );
        assert_eq!(
            line("", event::announced("h", "pier", "a\n# b")),
            "[h] announced (pier): a # b"
        );
        for (won, words) in [(true, "Ada has cup"), (false, "Ada no longer has cup")] {
            let corrected = Kind::TreasureCorrected(proto::TreasureCorrected {
                treasure: "cup".to_owned(),
                won,
                ..Default::default()
            });
            let line = line("Ada", event::of_kind("h", "p", corrected));
            assert_eq!(line, format!("[h] after a correction, {words}"));
        }
        assert_eq!(
            [1, 2, 13, 23, 111].map(ordinal),
            ["1st", "2nd", "13th", "23rd", "111th"]
        );
    }

    #[test]
    fn lines_about_changes_have_the_new_values_and_the_present_name() {
        let renamed = Kind::PlayerRenamed(proto::PlayerRenamed {
            display_name: "Rude".to_owned(),
        });
        let reopened = Kind::HuntReopened(proto::HuntReopened {
            ends_at: huntlog_util::time::parse_time("2024-05-04T10:00:00Z").ok(),
            reason: "fog".to_owned(),
        });
        let changed = Kind::ClueChanged(proto::ClueChanged {
            clue: "tarn".to_owned(),
            points: Some(0),
            ..Default::default()
        });
        let shown = Kind::PlayerVisibilityChanged(Default::default());
        for (kind, wanted) in [
            (renamed, "player p is now called Ada"),
            (
                reopened,
                "hunt reopened (ends at 2024-05-04T10:00:00Z): fog",
            ),
            (changed, "clue changed (tarn, points = 0)"),
            (shown, "Ada was made visible"),
        ] {
            let line = line("Ada", event::of_kind("h", "p", kind));
            assert_eq!(line, format!("[h] {wanted}"));
        }
    }

    #[test]
    fn lines_about_erasures_have_only_ids() {
        let erased = event::of_kind("h", "p", Kind::PlayerErased(proto::PlayerErased {}));
        let deleted = event::of_kind("h", "", Kind::HuntDeleted(proto::HuntDeleted {}));
        assert_eq!(line("", erased), "[h] p was erased");
        assert_eq!(line("", deleted), "[h] hunt deleted");
    }

    #[test]
    fn names_cannot_inject_mentions_or_formatting() {
        let name = "<!channel> @everyone **[a](https://b.invalid)**\u{202e}";
        let line = line(name, event::player_withdrawn("h", "p"));
        assert_eq!(
            for_slack(&line)["blocks"][0]["text"]["text"],
            r"[h] &lt;!channel&gt; @everyone **[a](https://b.invalid)**\u202e withdrew"
        );
        assert_eq!(
            for_discord(&line)["content"],
            r"\[h\] \<!channel\> \@everyone \*\*\[a\]\(https\:\/\/b.invalid\)\*\*\\u202e withdrew"
        );
    }

    #[test]
    fn a_joined_emoji_is_not_split() {
        assert_eq!(shorten("ab👩\u{200d}🚀cd", 5), "ab…");
    }

    #[test]
    fn the_longest_texts_fit_a_message() {
        let attempt = event::clue_attempted("h", "p", "pier", &"\u{200b}".repeat(1_365));
        let line = line(&"&".repeat(1_024), attempt);
        assert!(
            line.contains("&… gave a wrong answer") && line.ends_with('…'),
            "{line}"
        );
        assert_eq!(line.chars().count(), limits::LINE_CHARS_MAX);
    }
}
