//! Plans with a profile of round numbers, so that each result can be worked out by hand.

use super::*;
use crate::capacity::{Costs, Limit, Origin};

/// An event takes 10 µs on the leader and 5 µs on a follower, and an entry 100 µs on either. A
/// payload is written, kept and sent once.
fn profile() -> Profile {
    let cpu = |event| Terms {
        event,
        entry: 1e-4,
        ..Terms::default()
    };
    let once = Terms {
        byte: 1.0,
        ..Terms::default()
    };
    Profile {
        origin: Origin {
            replicas: 3,
            ..Origin::default()
        },
        costs: Costs {
            leader_cpu_seconds: cpu(1e-5),
            follower_cpu_seconds: cpu(5e-6),
            written_bytes: once,
            log_bytes: once,
            client_bytes: once,
            peer_bytes: once,
            ..Costs::default()
        },
        most: Terms {
            small_byte: 1e9,
            ..Terms::from_values([1e7; 11])
        },
        payload_bytes_max: 1e3,
        player_bytes: 1e3,
        append_seconds: 0.002,
        disk_bytes_per_second: 1e8,
        entry_seconds: 1e-4,
        saturated_cores: 2.0,
        saturated_entries: 1e3,
        ..Profile::default()
    }
}

/// Plans 1,000 players with events of 100 bytes at this rate.
fn plan(top: &str, rate: u32, rest: &str) -> Plan {
    let text = format!(
        "players = 1000\n{top}\n[[events]]\nname = 'a'\nrate = '{rate}/s'\nsize = '100 B'\n{rest}"
    );
    Plan::new(HuntLoad::parse(text.as_bytes()).expect("valid"), profile())
}

#[track_caller]
fn assert_limit(limit: Limit, resource: Resource, multiple: f64) {
    assert_eq!(limit.resource, resource);
    assert!((limit.multiple / multiple - 1.0).abs() < 0.01, "{limit:?}");
}

#[test]
fn the_scarcest_resource_is_the_bottleneck() {
    let group = |rest| format!("[[groups]]\nname = 'g'\nhandler = '8ms'\n{rest}");
    let handlers = || Resource::Handlers("g".to_owned());
    for (top, rest, resource, multiple) in [
        // 1.8 cores, less 0.1 for the last 1,000 entries, against 0.1 for the events.
        ("", String::new(), Resource::Cpu, 17.0),
        (
            "",
            "[machine]\ncores = 16".to_owned(),
            Resource::PartitionCpu,
            19.0,
        ),
        (
            "",
            "[machine]\ndisk_speed = '4 MB/s'".to_owned(),
            Resource::DiskWrites,
            4.0,
        ),
        // A payload comes in once, and goes out to two followers.
        (
            "",
            "[machine]\nnetwork = '6 MB/s'".to_owned(),
            Resource::Network,
            2.0,
        ),
        (
            "",
            group("order = 'player'\nworkers = 2\nconcurrency = 100"),
            handlers(),
            2.5,
        ),
        // Each of 50 keys takes 8 ms and a commit of 2 ms for an event.
        ("hunts = 50", group("workers = 200"), handlers(), 0.5),
    ] {
        assert_limit(
            plan(top, 10, &rest).model(0).bottleneck(),
            resource,
            multiple,
        );
    }
}

#[test]
fn predicted_cpu_use_rises_to_100_percent_at_the_limit() {
    let plan = plan("", 10, "");
    let cpu = |multiple| plan.model(0).at_peak(multiple)[0].share;
    // At 100 events/s, each has its own entry.
    assert!(
        (cpu(0.01) * 1.8 / 0.011 - 1.0).abs() < 0.01,
        "{}",
        cpu(0.01)
    );
    assert!([1.0, 4.0, 16.0, 17.1].map(cpu).is_sorted());
    assert!(cpu(16.9) < 1.0 && cpu(17.1) > 1.0);
}

#[test]
fn the_smallest_cluster_with_headroom_after_failures_is_recommended() {
    let size = |top, rate| {
        let Deployment {
            nodes,
            partitions,
            replicas,
            ..
        } = plan(top, rate, "").recommended.expect("one fits");
        (nodes, partitions, replicas)
    };
    assert_eq!(size("failures = 0", 100), (1, 1, 1));
    assert_eq!(size("", 100), (3, 1, 3));
    assert_eq!(size("failures = 2", 100), (5, 1, 5));
    // One leader would need 1.8 + 0.1 cores. Two survivors with two partitions need 1.35 + 0.2 each.
    assert_eq!(size("", 120), (3, 2, 3));
    let large = plan("", 300, "");
    assert!(
        large.deployment.nodes > 3 && large.misses().is_empty(),
        "{large:?}"
    );
    let [healthy, degraded] = [0, 1].map(|down| large.model(down).bottleneck().multiple);
    assert!(
        healthy >= degraded && degraded >= HEADROOM,
        "{healthy} {degraded}"
    );
}

#[test]
fn workers_and_retention_have_headroom() {
    let plan = plan(
        "",
        1,
        "batch = 1000\n[[groups]]\nname = 'g'\norder = 'player'\nhandler = '100ms'\nconcurrency = 20\nworkers = 6",
    );
    // 1,000 events/s keep 100 handlers busy.
    assert_eq!((plan.workers[0], plan.load.groups[0].workers), (8, Some(6)));
    let growth = plan.model(0).growth(1.0);
    assert!((1e5..1e5 + 1_001.0 * 570.0).contains(&growth), "{growth}");
    // A node warns when 1 GiB of its 100 GB is left.
    let log_bytes = plan.retention_max().as_secs_f64() * growth * HEADROOM;
    assert!((log_bytes / 98.93e9 - 1.0).abs() < 0.001, "{log_bytes}");
}

fn limit_of(plan: &Plan, resource: &Resource) -> Limit {
    let mut limits = plan.model(0).limits().into_iter();
    limits.find(|it| it.resource == *resource).expect("planned")
}

#[test]
fn memory_is_exhausted_where_a_node_warns() {
    // The players take 1 MB. Of 256 MiB, a node may use 125, and has 56 in use without them.
    for (memory, multiple) in [("256 MiB", 72.8), ("2 GiB", 873.0), ("64 GiB", 38_150.0)] {
        let plan = plan("", 1, &format!("[machine]\nmemory = '{memory}'"));
        assert_eq!(plan.misses(), [""; 0]);
        let limit = limit_of(&plan, &Resource::Memory);
        assert_limit(limit, Resource::Memory, multiple);
    }
}

#[test]
fn disk_space_is_exhausted_where_a_node_warns() {
    for (disk, log_bytes) in [("400 MB", 287e6), ("10 GB", 8.93e9)] {
        let plan = plan("duration = '1h'", 1, &format!("[machine]\ndisk = '{disk}'"));
        let limit = limit_of(&plan, &Resource::DiskSpace);
        let grown_bytes = plan.model(0).growth(limit.multiple) * 3_600.0;
        assert!(
            (grown_bytes / log_bytes - 1.0).abs() < 0.01,
            "{grown_bytes}"
        );
    }
}

#[test]
fn the_smallest_cluster_names_the_memory_that_suffices() {
    let with_memory = |bytes: f64| {
        let rest = format!("[machine]\nmemory = '{bytes} B'");
        plan("duration = '1d'", 1, &rest)
    };
    let (cluster, needs) = with_memory(2e8).smallest();
    assert_eq!(needs[0].resource, Resource::Memory);
    let needed = needs[0].capacity;
    assert_eq!(with_memory(needed).recommended, Some(cluster));
    assert_ne!(with_memory(0.9 * needed).recommended, Some(cluster));
}

/// `scripts/measure/ageing entries` measures 700 bytes more than for a single guess, and slow arrival adds some.
#[test]
fn four_guesses_among_positions_add_their_size_in_the_index() {
    let guesses = "[[events]]\nname = 'b'\nrate = '4/s'\nsize = '60 B'";
    let plan = plan("", 6, guesses);
    let model = plan.model(0);
    let work = model.work(&[6e3, 4e3]);
    let added = (model.growth(1.0) - work.byte - work.entry * 110.0) / 1e3;
    assert!((750.0..850.0).contains(&added), "{added}");
}

#[test]
fn the_smallest_cluster_names_the_disk_that_saves_nodes() {
    let with_disk = |bytes: f64| {
        plan(
            "duration = '1h'",
            1,
            &format!("[machine]\ndisk = '{bytes} B'"),
        )
    };
    let small = with_disk(7e8);
    assert!(small.recommended.expect("more nodes fit").nodes > 3);
    let (cluster, needs) = small.smallest();
    assert_eq!((cluster.nodes, cluster.partitions, needs.len()), (3, 1, 1));
    assert_eq!(needs[0].resource, Resource::DiskSpace);
    let enough = with_disk(needs[0].capacity);
    assert_eq!(enough.recommended, Some(cluster));
    assert_eq!(enough.smallest(), (cluster, Vec::new()));
    assert_ne!(
        with_disk(0.9 * needs[0].capacity).recommended,
        Some(cluster)
    );
}

#[test]
fn an_overloaded_smallest_cluster_fits_once_its_needs_are_met() {
    let mut load = plan("duration = '1d'", 3_000, "").load;
    let (cluster, needs) = Plan::new(load.clone(), profile()).smallest();
    let machine = &mut load.machine;
    for need in needs {
        match need.resource {
            Resource::Cpu => machine.cores = need.capacity,
            Resource::DiskWrites => machine.disk_bytes_per_second = Some(need.capacity),
            Resource::Network => machine.network_bytes_per_second = need.capacity,
            Resource::DiskSpace => machine.disk_bytes = need.capacity,
            other => panic!("{other} suffices"),
        }
    }
    let recommended = Plan::new(load, profile()).recommended;
    assert_eq!(
        (cluster.nodes, recommended.map(|it| it.nodes)),
        (3, Some(3))
    );
}

#[test]
fn recommended_nodes_rise_with_the_load_until_none_are_recommended() {
    let nodes = |rate| {
        plan("", rate, "")
            .recommended
            .map_or(u32::MAX, |it| it.nodes)
    };
    let counts = [10, 300, 600, 1_000, 3_000, 10_000].map(nodes);
    assert!(counts.is_sorted(), "{counts:?}");
    assert_eq!((counts[0], counts[5]), (3, u32::MAX));
}

#[test]
fn workers_beyond_the_keys_are_not_recommended() {
    // One hunt keeps one handler busy.
    assert_eq!(
        plan("", 10, "[[groups]]\nname = 'g'\nhandler = '1s'").workers,
        [1]
    );
}

#[test]
fn each_missed_target_is_named() {
    for (top, rate, rest, miss) in [
        (
            "",
            10,
            "[cluster]\nnodes = 2",
            "failures = 1 needs at least 3 nodes",
        ),
        ("p99 = '1ms'", 10, "", "the p99 is below the 2.00 ms"),
        (
            "",
            340,
            "[cluster]\nnodes = 3\npartitions = 1\n[machine]\nnetwork = '9 GB/s'",
            "CPU: enough for 0.50 times the peak",
        ),
        (
            "",
            190,
            "[cluster]\nnodes = 3\npartitions = 3\n[machine]\nnetwork = '9 GB/s'",
            "CPU: enough for 0.95 times the peak while nodes are down",
        ),
        (
            "",
            1,
            "[[groups]]\nname = 'g'\norder = 'player'\nhandler = '512ms'\nconcurrency = 1",
            "handlers of g: enough for 0.50 times the peak; a group can have no more workers",
        ),
        (
            "retention = '365d'",
            10,
            "[machine]\nmemory = '9000 GB'",
            "disk space: enough for less than 0.01 times",
        ),
        (
            "",
            1,
            "[[groups]]\nname = 'g'\nhandler = '8ms'",
            "handlers of g: enough for 0.10 times the peak; more workers do not help",
        ),
    ] {
        let misses = plan(top, rate, rest).misses();
        assert!(
            matches!(&misses[..], [only] if only.starts_with(miss)),
            "{misses:?}"
        );
    }
    assert_eq!(
        plan("p99 = '3ms'\nduration = '1h'\nretention = '365d'", 10, "").misses(),
        [""; 0]
    );
}

#[test]
fn a_load_outside_the_profile_is_reported_as_extrapolated() {
    assert_eq!(plan("", 10, "").extrapolations(), [""; 0]);
    let notes = plan(
        "failures = 2",
        10,
        "[[events]]\nname = 'b'\nrate = '5/s'\nsize = '2 kB'\n[cluster]\npartitions = 1",
    )
    .extrapolations();
    assert_eq!(
        notes,
        [
            "a byte of payload: 11000000 a second in a partition, and the profile had at most 10000000",
            "b has 2000 bytes, and the profile's events had at most 1000",
            "5 replicas, and the profile had 3",
        ]
    );
}

#[test]
fn a_profile_is_checked() {
    let text = serde_json::to_string(&Profile::built_in()).expect("JSON");
    for (from, to, fault) in [
        ("\"format\":1", "\"format\":2", "format 2 is not known"),
        (
            "\"entry_seconds\":",
            "\"entry_seconds\":-",
            "entry_seconds must be above zero",
        ),
        ("\"player_bytes\":", "\"player_bytes\":-", "negative"),
        ("\"costs\"", "\"cost\"", "missing field `costs`"),
    ] {
        let output = Profile::parse(text.replace(from, to).as_bytes())
            .expect_err(to)
            .to_string();
        assert!(output.contains(fault), "{output}");
    }
}
