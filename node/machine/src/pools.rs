//! A partition's knowledge of pools, and the commands that change it.
//!
//! Partition 0 lists all pools, and a pool's partition knows its own. The other original partitions
//! only reserve a pool's name, before it is added. So no hunt with that prefix exists outside the
//! pool (I13), and every other id that starts with `@` stays an ordinary id.

use huntlog_ids::{Layout, PARTITIONS_MAX, Pool, is_pool_name, pool_named_by};

use crate::codec::{DecodeError, Put, Reader};
use crate::limits::RESERVED_POOLS_MAX;
use crate::{PartitionId, View};

const RESERVE: u8 = 1;
const RELEASE: u8 = 2;
const ADD: u8 = 3;

/// A change of the pools. Each can be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PoolCommand {
    /// Refuses new hunts with this pool's prefix, unless one exists.
    Reserve(String),
    /// Ends the reservation of a name that another partition has refused.
    Release(String),
    /// Lists a pool in partition 0, or founds one of its partitions.
    Add(Pool),
}

/// The reason why a [`PoolCommand`] has changed nothing. The numbers are those of the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolRefusal {
    HasHunts = 1,
    Full = 2,
    /// The name is another pool's, or the partitions do not follow the last ones.
    Conflict = 3,
}

#[derive(Debug, Clone)]
pub(crate) struct Pools {
    pub(crate) layout: Layout,
    reserved: Vec<String>,
}

impl Default for Pools {
    fn default() -> Self {
        Self {
            layout: Layout::new(1),
            reserved: Vec::new(),
        }
    }
}

impl Pools {
    pub(crate) fn has_reservations(&self) -> bool {
        !self.reserved.is_empty()
    }

    pub(crate) fn reservation_of<'a>(&self, hunt: &'a str) -> Option<&'a str> {
        pool_named_by(hunt).filter(|name| self.reserved.iter().any(|it| it == name))
    }

    /// Returns whether `partition` may create `hunt`.
    pub(crate) fn admits(&self, partition: PartitionId, hunt: &str) -> bool {
        let is_named = pool_named_by(hunt).is_some() && partition.0 < self.layout.original;
        if planted!(ReservationIgnored) && is_named {
            return true;
        }
        self.layout.partition_of(hunt) == partition && self.reservation_of(hunt).is_none()
    }

    pub(crate) fn after(view: &View, command: &PoolCommand) -> Result<Self, PoolRefusal> {
        let mut pools = Self::clone(&view.pools);
        let check_hunts = |name| match view.has_hunt_starting(&format!("@{name}/")) {
            true => Err(PoolRefusal::HasHunts),
            false => Ok(()),
        };
        match command {
            PoolCommand::Reserve(name) if pools.reserved.contains(name) => {}
            PoolCommand::Reserve(_) if pools.reserved.len() >= RESERVED_POOLS_MAX => {
                return Err(PoolRefusal::Full);
            }
            PoolCommand::Reserve(name) => {
                check_hunts(name)?;
                pools.reserved.push(name.clone());
            }
            PoolCommand::Release(name) => pools.reserved.retain(|it| it != name),
            PoolCommand::Add(pool) if pools.layout.pools.contains(pool) => {}
            PoolCommand::Add(pool) => {
                let layout = &mut pools.layout;
                let fits = match view.partition {
                    PartitionId(0) => pool.first == layout.total(),
                    PartitionId(own) => layout.pools.is_empty() && pool.partitions().contains(&own),
                };
                if !fits || layout.pool(&pool.name).is_some() {
                    return Err(PoolRefusal::Conflict);
                }
                check_hunts(&pool.name)?;
                layout.pools.push(pool.clone());
            }
        }
        Ok(pools)
    }

    /// Appends the pools and the reservations, for a snapshot's head.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_list(&self.layout.pools, put_pool);
        out.put_list(&self.reserved, |out, name| out.put_str(name));
    }

    pub(crate) fn decode_pools(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.layout.pools = reader.list("pools", read_pool)?;
        self.reserved = reader.list("reserved pools", read_name)?;
        Ok(())
    }
}

impl PoolCommand {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_u8(match self {
            Self::Reserve(_) => RESERVE,
            Self::Release(_) => RELEASE,
            Self::Add(_) => ADD,
        });
        match self {
            Self::Reserve(name) | Self::Release(name) => out.put_str(name),
            Self::Add(pool) => put_pool(out, pool),
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "pool command";
        match reader.u8(what)? {
            RESERVE => read_name(reader).map(Self::Reserve),
            RELEASE => read_name(reader).map(Self::Release),
            ADD => read_pool(reader).map(Self::Add),
            tag => Err(DecodeError::UnknownTag { what, tag }),
        }
    }
}

fn put_pool(out: &mut Vec<u8>, pool: &Pool) {
    out.put_str(&pool.name);
    out.put_varint(pool.first.into());
    out.put_varint(pool.count.into());
}

fn read_name(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    let what = "pool";
    let name = Some(reader.str(what)?).filter(|name| is_pool_name(name));
    Ok(name.ok_or(DecodeError::OutOfRange { what })?.to_owned())
}

fn read_pool(reader: &mut Reader<'_>) -> Result<Pool, DecodeError> {
    let what = "pool";
    let pool = Pool {
        name: read_name(reader)?,
        first: reader.varint_u32(what)?,
        count: reader.varint_u32(what)?,
    };
    match pool.first > 0 && pool.count > 0 && pool.partitions().end <= PARTITIONS_MAX {
        true => Ok(pool),
        false => Err(DecodeError::OutOfRange { what }),
    }
}
