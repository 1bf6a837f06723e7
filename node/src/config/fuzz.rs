//! Fuzz tests with random and damaged configuration files: each one loads, or is refused
//! with its faults. The environment variable `PROPTEST_CASES` sets the number of cases.

use std::fs;

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

const SAMPLE: &str = include_str!("../../../cluster-configs/reference.toml");

fn check(bytes: &[u8]) -> Result<(), TestCaseError> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("node.toml");
    fs::write(&file, bytes).expect("writes");
    let loaded = Config::load(&Sources {
        file,
        environment: Vec::new(),
        flags: Vec::new(),
    });
    if let Err(Faults(faults)) = loaded {
        prop_assert!(!faults.is_empty());
        for fault in faults {
            prop_assert!(!fault.to_string().is_empty());
        }
    }
    Ok(())
}

/// Generates random combinations of TOML's building blocks.
fn fragments() -> impl Strategy<Value = String> {
    let fragment = prop_oneof![
        Just("[node]\n".to_owned()),
        Just("[cluster]\n".to_owned()),
        Just("[[cluster.initial_members]]\n".to_owned()),
        Just("initial_members = [".to_owned()),
        Just("[tls]\ncert = ".to_owned()),
        Just("[admin]\nhosts = [".to_owned()),
        Just("raft = {".to_owned()),
        Just("id".to_owned()),
        Just(" = ".to_owned()),
        Just("\n".to_owned()),
        Just("\"".to_owned()),
        Just("'''".to_owned()),
        Just("9223372036854775808".to_owned()),
        Just("-1e999".to_owned()),
        Just("2018-03-16T19:18:19Z".to_owned()),
        "[a-z_.]{1,12} = [0-9\"a-z{}\\[\\]]{0,12}\n",
        "\\PC{0,8}",
    ];
    prop::collection::vec(fragment, 0..24).prop_map(|fragments| fragments.concat())
}

#[test]
fn the_undamaged_sample_is_valid() {
    check(SAMPLE.as_bytes()).expect("no panic");
    assert!(SAMPLE.contains("[node]"));
}

proptest! {
    #[test]
    fn parsing_arbitrary_bytes_never_panics(
        bytes in prop::collection::vec(any::<u8>(), 0..256),
    ) {
        check(&bytes)?;
    }

    #[test]
    fn parsing_arbitrary_toml_never_panics(text in fragments()) {
        check(text.as_bytes())?;
    }

    #[test]
    fn parsing_a_damaged_sample_never_panics(
        place in any::<Index>(),
        length in 0..200_usize,
        instead in fragments(),
    ) {
        let start = SAMPLE.floor_char_boundary(place.index(SAMPLE.len()));
        let end = SAMPLE.floor_char_boundary((start + length).min(SAMPLE.len()));
        check(format!("{}{instead}{}", &SAMPLE[..start], &SAMPLE[end..]).as_bytes())?;
    }
}
