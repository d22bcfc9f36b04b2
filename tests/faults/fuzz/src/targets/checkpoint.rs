//! A checkpoint from another member: received, verified, installed.
//!
//! Input: flag for correct checksums; flag for a receiver that has a state, and asks for an increment; the file.
//!
//! - The file is refused on arrival or at its installation, or makes a state that works: it accepts a write, and its
//!   own checkpoint restores to the same state.

use crate::input::{Input, Writer, raw_and_sealed};
use crate::rig::Rig;
use crate::samples::sample;
use crate::{examine, seal};

/// Runs the target.
pub fn checkpoint(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (is_sealed, has_base) = (input.flag(), input.flag());
    let mut file = input.rest().to_vec();
    if is_sealed {
        seal::checkpoint(&mut file);
    }
    let mut rig = Rig::new();
    if has_base {
        let base = rig.receive(&sample().base).expect("the sample is sound");
        rig.machine.install(base).expect("the machine is empty");
    }
    let Ok(received) = rig.receive(&file) else { return };
    let position = received.position();
    if rig.machine.install(received).is_ok() {
        assert_eq!(rig.machine.applied(), Some(position), "installed at another position");
        examine::machine(&mut rig);
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let files: [&[u8]; 3] = [
        &sample().checkpoint,
        include_bytes!("../../pinned/checkpoint_v1.ckpt"),
        include_bytes!("../../pinned/checkpoint_v2.ckpt"),
    ];
    let whole = files.iter().map(|file| Writer::new().byte(0).raw(file));
    let increment = Writer::new().byte(1).raw(&sample().increment);
    whole.chain([increment]).flat_map(|seed| raw_and_sealed(&seed)).collect()
}
