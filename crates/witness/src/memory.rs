//! A store in memory, for members in one process.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::store::{Answer, Call, PendingAnswer, Store, StoreError, Stored};

/// Objects in memory.
#[derive(Debug, Default)]
pub struct Memory {
    objects: Mutex<BTreeMap<String, Stored>>,
}

impl Memory {
    /// Makes a call at once.
    pub fn execute(&self, name: &str, call: Call) -> Answer {
        let mut objects = self.objects.lock();
        let current = objects.get(name).map(|stored| &stored.version);
        let text = match call {
            Call::Read => return Ok(objects.get(name).cloned()),
            Call::Delete => {
                objects.remove(name);
                return Ok(None);
            }
            Call::Create(text) if current.is_none() => text,
            Call::Replace(expected, text) if current == Some(&expected) => text,
            Call::Create(_) | Call::Replace(..) => return Err(StoreError::Conflict),
        };
        let stored = Stored::of_text(text);
        objects.insert(name.to_owned(), stored.clone());
        Ok(Some(stored))
    }
}

impl Store for Memory {
    fn call(&self, name: &str, call: Call) -> PendingAnswer {
        Box::pin(std::future::ready(self.execute(name, call)))
    }
}
