//! Names that programs written for versions 0.1.0 and 0.2.0 use.

#![allow(deprecated, reason = "these items refer to each other")]

use kvorum_machine::Defragmenter;
use kvorum_types::MemberId;

use crate::environment::Environment;
use crate::member::Member;
use crate::storage::MinRate;
use crate::writes::{ForwardCheck, RefusedCommands};

/// The former name of [`ForwardCheck`].
#[deprecated(note = "use `ForwardCheck`")]
pub type Admission = ForwardCheck;

/// The former name of [`RefusedCommands`].
#[deprecated(note = "use `RefusedCommands`")]
pub type Judging = RefusedCommands;

/// The former name of [`MinRate`].
#[deprecated(note = "use `MinRate`")]
pub type LeastRate = MinRate;

impl<E: Environment> Member<E> {
    /// The defragmenter, which frees unused disk space while the member serves.
    #[deprecated(note = "use `reader().store().defragment()`")]
    pub fn defragmenter(&self) -> &Defragmenter {
        self.defragmenter.get_or_init(|| Defragmenter::new(self.reader().store().clone()))
    }

    /// The former name of [`Member::reachable`].
    #[deprecated(note = "use `reachable`")]
    pub fn in_touch(&self) -> Vec<MemberId> {
        self.reachable()
    }
}
