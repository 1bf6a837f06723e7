//! The spellings of the numbers, codes, dates, times and coordinates in an answer.
//!
//! In the normal form, a space stands for most separators, and a point also for a comma. So each way to
//! group the digits needs only these two, and `/`.

use std::ops::Range;

use huntlog_machine::AnswerRule;

/// The most digits of a code that is typed in groups.
const CODE_DIGITS_MAX: usize = 20;

/// Groups of digits with nothing but separators between them, such as `48° 51.500`.
struct Run<'a> {
    /// Its place in the answer.
    bytes: Range<usize>,
    groups: Vec<&'a str>,
    /// The text before each group but the first.
    gaps: Vec<&'a str>,
    /// Whether a point follows, as in the date `24.12.`.
    has_final_point: bool,
}

/// Returns the spellings of a folded answer. Those that change all of its runs alike come first.
pub(super) fn spellings(folded: &str) -> Vec<String> {
    let runs = runs_of(folded);
    let others = Vec::from_iter(runs.iter().map(Run::spellings));
    let spelled = |choice: &dyn Fn(usize) -> Option<usize>| {
        let mut text = folded.to_owned();
        for (number, run) in runs.iter().enumerate().rev() {
            if let Some(other) = choice(number).and_then(|it| others[number].get(it)) {
                text.replace_range(run.bytes.clone(), other);
            }
        }
        text
    };

    let most = others.iter().map(Vec::len).max().unwrap_or(0);
    let mut all = Vec::from_iter((0..most).map(|other| spelled(&|_| Some(other))));
    for (changed, of_run) in others.iter().enumerate().filter(|_| runs.len() > 1) {
        let alone = |other| spelled(&|number| (number == changed).then_some(other));
        all.extend((0..of_run.len()).map(alone));
    }
    all
}

fn runs_of(folded: &str) -> Vec<Run<'_>> {
    let mut runs: Vec<Run<'_>> = Vec::new();
    let mut end = 0;
    while let Some(distance) = folded[end..].find(|it: char| it.is_ascii_digit()) {
        let start = end + distance;
        let gap = &folded[end..start];
        let digits = folded[start..]
            .bytes()
            .take_while(u8::is_ascii_digit)
            .count();
        end = start + digits;
        match runs.last_mut() {
            Some(run) if separator_of(gap).is_some() => {
                run.bytes.end = end;
                run.has_final_point = folded[end..].starts_with('.');
                run.gaps.push(gap);
                run.groups.push(&folded[start..end]);
            }
            _ => runs.push(Run {
                bytes: start..end,
                groups: vec![&folded[start..end]],
                gaps: Vec::new(),
                has_final_point: false,
            }),
        }
    }
    runs
}

/// Returns what the normal form makes of a gap between digits; `None` if that has a letter or a sign.
fn separator_of(gap: &str) -> Option<&'static str> {
    let form = AnswerRule::DigitGroups.normalise(&format!("1{gap}1"));
    let separator = form.strip_prefix('1')?.strip_suffix('1')?;
    [" ", ".", "/"].into_iter().find(|it| *it == separator)
}

impl Run<'_> {
    fn spellings(&self) -> Vec<String> {
        let separators = Vec::from_iter(self.gaps.iter().filter_map(|gap| separator_of(gap)));
        if let Some((whole, fraction)) = self.as_grouped_number() {
            let mut all = number(&whole, fraction);
            // The groups of `100 200 300` may be a code.
            all.extend(fraction.is_none().then(|| self.groups.join(" ")));
            return all;
        }
        match (&self.groups[..], &separators[..]) {
            ([digits], _) => [number(digits, None), code(digits)].concat(),
            (_, ["."]) if self.has_final_point && self.is_day() => self.day(),
            ([one, other], ["/"]) if one.len() + other.len() == 4 && self.is_day() => self.day(),
            ([whole, fraction], ["."]) => self.decimal(whole, fraction),
            // This is a fraction, unless it is long enough for a date or for `24/7`.
            ([one, other], ["/"]) if one.len() + other.len() > 2 => vec![self.groups.join(" ")],
            (_, ["/"] | [" ", "/"]) => Vec::new(),
            _ if self.has_decimals() => self.decimals(),
            _ => self.sequence(),
        }
    }

    /// Returns the digits before and after the decimal point, if the run has separators of thousands.
    fn as_grouped_number(&self) -> Option<(String, Option<&str>)> {
        let separator = *self.gaps.first()?;
        let count = 1 + self
            .gaps
            .iter()
            .take_while(|gap| **gap == separator)
            .count();
        let (thousands, rest) = self.groups.split_at(count);
        let fraction = match (rest, self.gaps.last()) {
            ([], _) => None,
            ([fraction], Some(&"." | &",")) => Some(*fraction),
            _ => return None,
        };
        // One point is a decimal one, as in `3.141`, except in `10.000` and `1.234,5`.
        let is_separator = match separator {
            "." => count > 2 || fraction.is_some() || thousands[1] == "000",
            other => [",", " ", "'", "’"].contains(&other),
        };
        let is_grouped = thousands[0].len() <= 3
            && !thousands[0].starts_with('0')
            && thousands[1..].iter().all(|group| group.len() == 3);
        (is_separator && is_grouped).then(|| (thousands.concat(), fraction))
    }

    /// Whether the run can be a day and a month, in either order.
    fn is_day(&self) -> bool {
        let numbers = self
            .groups
            .iter()
            .map(|group| group.parse::<u8>().unwrap_or(0));
        numbers.clone().all(|it| (1..=31).contains(&it)) && numbers.min() <= Some(12)
    }

    fn day(&self) -> Vec<String> {
        [".", "/", " "].map(|it| self.groups.join(it)).into()
    }

    fn decimal(&self, whole: &str, fraction: &str) -> Vec<String> {
        let mut all = number(whole, Some(fraction));
        // `3,4` may be a pair. `10.30` and `09.15` may be times, since a number would lack the zero.
        let has_idle_zero = fraction.ends_with('0') || whole.starts_with('0') && whole.len() == 2;
        let may_be_time = has_idle_zero && whole.len() <= 2 && fraction.len() == 2;
        if self.gaps == [","] || may_be_time {
            all.push(self.groups.join(" "));
        }
        // A price is written as `3.50` and as `3.5`.
        match fraction.as_bytes() {
            [_] => all.push(format!("{whole}.{fraction}0")),
            b"00" => all.push(whole.to_owned()),
            [_, b'0'] => all.push(format!("{whole}.{}", &fraction[..1])),
            _ => {}
        }
        all
    }

    /// Whether the run has decimal points beside other separators, as coordinates do.
    fn has_decimals(&self) -> bool {
        let has_point = (0..self.gaps.len()).any(|position| self.is_decimal_point(position));
        has_point
            && !self
                .gaps
                .iter()
                .all(|gap| gap.trim() == self.gaps[0].trim())
    }

    /// A comma is a decimal one only if the run has no point, as in `48,8584; 2,2945`.
    fn is_decimal_point(&self, position: usize) -> bool {
        let point = if self.gaps.contains(&".") { "." } else { "," };
        self.gaps[position] == point
    }

    fn decimals(&self) -> Vec<String> {
        let joined = |first: &str, separator: &str, point: &str| {
            let mut text = first.to_owned();
            for (position, group) in self.groups[1..].iter().enumerate() {
                let is_point = self.is_decimal_point(position);
                text += if is_point { point } else { separator };
                text += group;
            }
            text
        };
        let first = self.groups[0];
        let styles = [(" ", "."), (",", "."), (" ", " "), ("/", ".")];
        let firsts = [first, without_leading_zeros(first)];
        let all =
            firsts.map(|first| styles.map(|(separator, point)| joined(first, separator, point)));
        all.concat()
    }

    /// Spells whole numbers in a row: a code, a date, a time, a range or a pair.
    fn sequence(&self) -> Vec<String> {
        let digit_count: usize = self.groups.iter().map(|group| group.len()).sum();
        let is_time = self.gaps.iter().all(|gap| *gap == ":");
        let mut separators = vec![" ", "."];
        separators.extend((digit_count > 2).then_some(""));
        separators.extend((self.groups.len() > 2).then_some("/"));
        separators.extend((is_time && self.groups.len() == 2).then_some("H"));

        // The parts of a date, and the hour of a time, may have a leading zero or not.
        let padded_count = match self.lengths()[..] {
            [4, 1 | 2, 1 | 2] | [1 | 2, 1 | 2, 4] => 3,
            [1 | 2, 1 | 2, 2] if ["/", "."].contains(&self.gaps[0]) => 2,
            _ => usize::from(is_time),
        };
        let rows = [None, Some(1), Some(2)].map(|width| {
            let groups = self.groups.iter().enumerate();
            Vec::from_iter(groups.map(|(position, group)| match width {
                Some(width) if position < padded_count => {
                    format!("{:0>width$}", without_leading_zeros(group))
                }
                _ => (*group).to_owned(),
            }))
        });
        let joined = |row: &Vec<String>| Vec::from_iter(separators.iter().map(|it| row.join(it)));
        let mut all = Vec::from_iter(rows.iter().flat_map(joined));

        // A telephone number keeps only its area code apart.
        if let [area, rest @ ..] = &self.groups[..]
            && digit_count >= 9
        {
            all.push(format!("{area} {}", rest.concat()));
        }
        all
    }

    fn lengths(&self) -> Vec<usize> {
        self.groups.iter().map(|group| group.len()).collect()
    }
}

fn without_leading_zeros(digits: &str) -> &str {
    let zeros = digits.bytes().take_while(|digit| *digit == b'0').count();
    &digits[zeros.min(digits.len() - 1)..]
}

/// Spells a number with and without separators of thousands.
fn number(whole: &str, fraction: Option<&str>) -> Vec<String> {
    let mut wholes = vec![whole.to_owned()];
    if !whole.starts_with('0') {
        let thousands = groups_from_end(whole, &[3]);
        // India groups the digits above a thousand in pairs.
        let lakhs = groups_from_end(whole, &[3, 2]);
        wholes.extend([thousands.join(","), thousands.join(" "), lakhs.join(",")]);
    }
    let fraction = fraction.map_or_else(String::new, |digits| format!(".{digits}"));
    wholes.into_iter().map(|whole| whole + &fraction).collect()
}

/// Spells a row of digits in the groups in which people type codes, dates and telephone numbers.
fn code(digits: &str) -> Vec<String> {
    let length = digits.len();
    let mut styles: Vec<(&[usize], &str)> = Vec::new();
    if (3..=CODE_DIGITS_MAX).contains(&length) {
        styles.extend([(&[1][..], " "), (&[1], ",")]);
    }
    match length {
        4 => styles.push((&[2], " ")),
        6 => styles.extend([(&[2][..], " "), (&[2], "."), (&[2], "/"), (&[3], " ")]),
        7 => styles.push((&[4, 3], " ")),
        8 => {
            styles.extend([(&[2][..], " "), (&[4], " "), (&[2, 2, 4], " ")]);
            styles.extend([" ", ".", "/"].map(|separator| (&[4, 2][..], separator)));
        }
        10 => styles.extend([(&[2][..], " "), (&[4, 3], " "), (&[4, 3], ".")]),
        12 | 16 => styles.push((&[4], " ")),
        _ => {}
    }
    let spelled = |(sizes, separator)| groups_from_end(digits, sizes).join(separator);
    styles.into_iter().map(spelled).collect()
}

/// Splits `digits` into groups of these `sizes`, counted from the end. The last size repeats.
fn groups_from_end<'a>(mut digits: &'a str, sizes: &[usize]) -> Vec<&'a str> {
    let mut groups = Vec::new();
    while !digits.is_empty() {
        let size = sizes[groups.len().min(sizes.len() - 1)];
        let (rest, group) = digits.split_at(digits.len().saturating_sub(size));
        groups.push(group);
        digits = rest;
    }
    groups.reverse();
    groups
}
