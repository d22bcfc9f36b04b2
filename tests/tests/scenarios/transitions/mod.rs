//! An operator's step meets a fault: a retry with other flags, a replacement, a closed port, a restart of all members.

mod logs;
mod ports;
mod replacements;
mod retries;
mod stops;
mod waiting;
