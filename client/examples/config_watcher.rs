//! Configuration that changes while a program runs: the keys below `config/` are always at hand, without a request. Run
//! `cargo run -p kvorum-client --example config_watcher` with a kvorum at 127.0.0.1:2379, and put `config/workers`.

use kvorum_client::informer::Event;
use kvorum_client::{Client, Error, Informer};
use tokio::sync::watch;

/// The settings of the program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// From the key `config/workers`.
    pub workers: u32,
    /// From the key `config/greeting`.
    pub greeting: String,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { workers: 4, greeting: "hello".to_owned() }
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::builder().endpoint("127.0.0.1:2379").build()?;
    let (_informer, mut settings) = follow(&client)?;
    while settings.changed().await.is_ok() {
        println!("{:?}", *settings.borrow_and_update());
    }
    Ok(())
}

/// Returns the settings, which change with the keys as long as the informer exists.
pub fn follow(client: &Client) -> Result<(Informer, watch::Receiver<Settings>), Error> {
    let informer = Informer::new(client, "config/");
    let (sender, receiver) = watch::channel(Settings::default());
    informer.add_handler(move |event| {
        sender.send_if_modified(|settings| {
            let before = settings.clone();
            match event {
                Event::Listed(list) => {
                    *settings = Settings::default();
                    list.kvs.iter().for_each(|kv| set(settings, &kv.key, Some(&kv.value)));
                }
                Event::Put { kv, .. } => set(settings, &kv.key, Some(&kv.value)),
                Event::Deleted { kv, .. } => set(settings, &kv.key, None),
                _ => {}
            }
            *settings != before
        });
    })?;
    Ok((informer, receiver))
}

/// Changes the setting that belongs to a key. Without a value it gets its default; with an invalid one it stays.
fn set(settings: &mut Settings, key: &[u8], value: Option<&[u8]>) {
    let text = value.map(String::from_utf8_lossy);
    match (key, text) {
        (b"config/workers", None) => settings.workers = Settings::default().workers,
        (b"config/workers", Some(text)) => match text.parse() {
            Ok(workers) => settings.workers = workers,
            Err(error) => eprintln!("config/workers is {text:?}: {error}"),
        },
        (b"config/greeting", None) => settings.greeting = Settings::default().greeting,
        (b"config/greeting", Some(text)) => settings.greeting = text.into_owned(),
        _ => {}
    }
}
