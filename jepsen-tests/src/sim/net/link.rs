//! The state of the links between hosts. Each link has default properties, which active faults
//! modify. A fault that ends removes only its own effect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

/// One direction between two hosts.
pub(in crate::sim) type Pair = (IpAddr, IpAddr);

/// Returns the directions from each host of `from` to each other host of `to`.
pub(in crate::sim) fn pairs(from: &[IpAddr], to: &[IpAddr]) -> Vec<Pair> {
    let of = |a: &IpAddr| {
        let a = *a;
        to.iter().filter(move |b| **b != a).map(move |b| (a, *b))
    };
    from.iter().flat_map(of).collect()
}

/// The properties of one direction between two hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::sim) struct LinkQuality {
    pub(in crate::sim) cut: bool,
    /// Whether new connections in this direction are refused.
    pub(in crate::sim) refuses: bool,
    /// Whether the connections that are opened in this direction, old or new, pass nothing.
    pub(in crate::sim) has_firewall: bool,
    pub(in crate::sim) latency: Range<Duration>,
    pub(in crate::sim) loss_per_mille: u64,
    /// The bandwidth; `None` if it has no limit.
    pub(in crate::sim) bits_per_second: Option<u64>,
}

impl Default for LinkQuality {
    fn default() -> Self {
        Self {
            cut: false,
            refuses: false,
            has_firewall: false,
            latency: Duration::from_micros(200)..Duration::from_millis(1),
            loss_per_mille: 0,
            bits_per_second: None,
        }
    }
}

/// The effect of a fault on links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::sim) enum Effect {
    Cut,
    Refuse,
    Firewall,
    LossPerMille(u64),
    Latency(Range<Duration>),
    BitsPerSecond(u64),
}

/// The id of a network fault, by which it is lifted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::sim) struct Impairment(u64);

pub(super) struct Links {
    usual: LinkQuality,
    /// The effects on impaired links, by fault.
    impaired: BTreeMap<Pair, BTreeMap<Impairment, Effect>>,
    impairments: u64,
}

impl Links {
    pub(super) fn new(usual: LinkQuality) -> Self {
        Self {
            usual,
            impaired: BTreeMap::new(),
            impairments: 0,
        }
    }

    pub(super) fn impair(&mut self, pairs: &[Pair], effect: &Effect) -> Impairment {
        self.impairments += 1;
        let impairment = Impairment(self.impairments);
        for pair in pairs {
            let effects = self.impaired.entry(*pair).or_default();
            effects.insert(impairment, effect.clone());
        }
        impairment
    }

    /// Ends one impairment, and returns the pairs it affected.
    pub(super) fn lift(&mut self, impairment: Impairment) -> BTreeSet<Pair> {
        let mut of = BTreeSet::new();
        self.impaired.retain(|pair, effects| {
            if effects.remove(&impairment).is_some() {
                of.insert(*pair);
            }
            !effects.is_empty()
        });
        of
    }

    /// Returns the state of the link from one host to another. If several faults affect the
    /// same property, the worst value counts.
    pub(super) fn of(&self, from: IpAddr, to: IpAddr) -> LinkQuality {
        let mut link = self.usual.clone();
        for effect in self.impaired.get(&(from, to)).into_iter().flatten() {
            match effect.1 {
                Effect::Cut => link.cut = true,
                Effect::Firewall => link.has_firewall = true,
                Effect::Refuse => link.refuses = true,
                Effect::LossPerMille(loss) => link.loss_per_mille = link.loss_per_mille.max(*loss),
                Effect::Latency(latency) if latency.end > link.latency.end => {
                    link.latency = latency.clone();
                }
                Effect::Latency(_) => {}
                Effect::BitsPerSecond(bits) => {
                    link.bits_per_second = link.bits_per_second.into_iter().chain([*bits]).min();
                }
            }
        }
        link
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifting_one_fault_keeps_the_others() {
        let (a, b) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let mut links = Links::new(LinkQuality::default());
        let latency = Duration::from_millis(50)..Duration::from_millis(90);
        let cut = links.impair(&[(a, b)], &Effect::Cut);
        let also_cut = links.impair(&[(a, b), (b, a)], &Effect::Cut);
        let slow = links.impair(&[(a, b)], &Effect::Latency(latency.clone()));
        let lossy = links.impair(&[(a, b)], &Effect::LossPerMille(30));
        assert_eq!(links.lift(also_cut), BTreeSet::from([(a, b), (b, a)]));
        assert_eq!(links.of(b, a), LinkQuality::default());
        let all = LinkQuality {
            cut: true,
            refuses: false,
            has_firewall: false,
            latency,
            loss_per_mille: 30,
            bits_per_second: None,
        };
        assert_eq!(links.of(a, b), all);
        links.lift(cut);
        assert_eq!(links.of(a, b), LinkQuality { cut: false, ..all });
        links.lift(slow);
        links.lift(lossy);
        assert_eq!(links.of(a, b), LinkQuality::default());
        assert_eq!(links.lift(lossy), BTreeSet::new());
    }
}
