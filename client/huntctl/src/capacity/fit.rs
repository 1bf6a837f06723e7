//! From measured runs to a profile.

use super::model::entries_at;
use super::profile::{Costs, FORMAT, Origin, Profile, ProfileRun, TERMS, Terms};
use crate::failure::Failure;

/// The passes of the coordinate descent. It converges slowly where terms grow together.
const PASSES: usize = 5_000;

fn mean(values: impl Iterator<Item = f64>) -> f64 {
    let (sum, count) = values.fold((0.0, 0.0), |(sum, count), value| (sum + value, count + 1.0));
    sum / f64::max(count, 1.0)
}

/// Finds the costs, none below zero, with the least squares of the relative errors. Absolute errors
/// would let the heaviest runs decide alone.
fn least_squares(samples: impl Iterator<Item = (Terms, f64)>) -> Terms {
    let samples = samples.filter(|(_, used)| *used > 0.0);
    let rows =
        Vec::from_iter(samples.map(|(work, used)| work.values().map(|amount| amount / used)));
    let (mut costs, mut residuals) = ([0.0; TERMS], vec![1.0; rows.len()]);
    for term in (0..PASSES).flat_map(|_| 0..TERMS) {
        let column = || rows.iter().map(|row| row[term]);
        let norm: f64 = column().map(|it| it * it).sum();
        if norm > 0.0 {
            let slope: f64 = column().zip(&residuals).map(|(it, left)| it * left).sum();
            let step = (slope / norm).max(-costs[term]);
            costs[term] += step;
            column()
                .zip(&mut residuals)
                .for_each(|(it, left)| *left -= it * step);
        }
    }
    Terms::from_values(costs)
}

/// Fits a profile to `runs`, of which the first has the lightest load.
pub(crate) fn fit_profile(
    origin: Origin,
    player_bytes: f64,
    runs: Vec<ProfileRun>,
) -> Result<Profile, Failure> {
    let samples = |cost: usize| {
        runs.iter()
            .map(move |run| (run.work, run.used.values()[cost]))
    };
    let costs = Costs::from_fn(|cost| least_squares(samples(cost)));
    let errors = Costs::from_fn(|cost| {
        let measured = samples(cost).filter(|(_, used)| *used > 0.0);
        mean(measured.map(|(work, used)| (costs.values()[cost].of(&work) / used - 1.0).abs()))
    });
    let most = |value: &dyn Fn(&ProfileRun) -> f64| runs.iter().map(value).fold(0.0, f64::max);
    let cores = |run: &ProfileRun| match origin.is_shared {
        true => run.used.nodes_cpu(origin.replicas) + run.used.generator_cpu_seconds,
        false => run.used.leader_cpu_seconds,
    };
    let saturating = || runs.iter().filter(|run| run.is_saturating);
    // Large events wait for the disk before they use all cores.
    let saturated_cores = saturating().map(cores).fold(0.0, f64::max);
    let saturated_entries = saturating()
        .map(|run| run.work.entry)
        .fold(f64::MAX, f64::min);
    let misfit = |entry_seconds: &f64| {
        mean(runs.iter().filter(|run| !run.is_saturating).map(|run| {
            let most = (1.0 - cores(run) / saturated_cores).max(0.0) / entry_seconds;
            (entries_at(&run.work, most + saturated_entries) / run.work.entry)
                .ln()
                .powi(2)
        }))
    };
    // From 10 µs to about a second, in steps of 5 %.
    let candidates = (0..240).map(|step| 1e-5 * 1.05_f64.powi(step));
    let entry_seconds = candidates.min_by(|a, b| misfit(a).total_cmp(&misfit(b)));
    let lightest = runs.first().copied().unwrap_or_default();
    let profile = Profile {
        format: FORMAT,
        costs,
        errors,
        most: Terms::from_values(std::array::from_fn(|term| {
            most(&|run| run.work.values()[term])
        })),
        payload_bytes_max: most(&|run| run.work.byte / run.work.event).round(),
        memory_bytes: most(&|run| run.memory_bytes),
        player_bytes,
        sync_seconds: lightest.sync_seconds / lightest.syncs.max(1.0),
        append_seconds: lightest.append_seconds,
        disk_bytes_per_second: most(&|run| {
            run.used.written_bytes.max(run.used.log_bytes) / run.sync_seconds
        }),
        entry_seconds: entry_seconds.unwrap_or_default(),
        saturated_cores,
        saturated_entries,
        origin,
        runs,
    };
    let unfit = |why| Failure::Refused(format!("the measurements give no usable profile: {why}"));
    profile.check().map_err(unfit).map(|()| profile)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn work(request: f64, event: f64) -> Terms {
        Terms {
            second: 1.0,
            request,
            event,
            ..Terms::default()
        }
    }

    #[test]
    fn known_costs_are_recovered() {
        let costs = Terms {
            second: 0.02,
            request: 8e-6,
            event: 5e-7,
            ..Terms::default()
        };
        let works = [
            work(100.0, 100.0),
            work(2e4, 2e4),
            work(1e3, 1e5),
            work(500.0, 4e3),
        ];
        let found = least_squares(works.into_iter().map(|it| (it, costs.of(&it))));
        for (found, cost) in found.values().into_iter().zip(costs.values()) {
            assert!((found - cost).abs() <= cost * 1e-3, "{found} for {cost}");
        }
    }

    #[test]
    fn no_cost_is_negative() {
        // The exact solution has -1 for a request.
        let found = least_squares([(work(1.0, 0.0), 9.0), (work(2.0, 0.0), 8.0)].into_iter());
        assert_eq!(found.request, 0.0);
        assert!((8.0..9.0).contains(&found.second), "{found:?}");
    }
}
