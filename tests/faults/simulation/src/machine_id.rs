//! The name of a machine in a simulated world.

use std::fmt;

use kvorum_types::MemberId;

/// The number of a machine, from 1 on. It stays while the machine's address and the id of its member change.
#[derive(Clone, Copy, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct MachineId(pub u64);

impl MachineId {
    /// The id that an operator gives to the member on this machine. With autopilot a member draws its own.
    pub fn assigned_member(self) -> MemberId {
        MemberId(self.0)
    }
}

/// Prints the name of the machine's member: `m3`.
impl fmt::Display for MachineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.0)
    }
}

impl fmt::Debug for MachineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
