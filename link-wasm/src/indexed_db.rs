//! The storage of offline mode in a browser, and the channel between its tabs.

use gloo_events::EventListener;
use js_sys::{Array, Function, Promise};
use wasm_bindgen::prelude::*;
use web_sys::{
    BroadcastChannel, IdbDatabase, IdbFactory, IdbKeyRange, IdbObjectStore, IdbRequest,
    IdbTransaction,
};

/// The only object store of a database.
const STORE: &str = "entries";

#[wasm_bindgen]
extern "C" {
    /// The `indexedDB` of a window or worker.
    #[wasm_bindgen(thread_local_v2, js_name = indexedDB)]
    static INDEXED_DB: IdbFactory;

    /// The part of `IDBDatabase` that web-sys has only as an unstable API.
    type DurableDatabase;

    #[wasm_bindgen(method, catch)]
    fn transaction(
        this: &DurableDatabase,
        store: &str,
        mode: &str,
        options: &JsValue,
    ) -> Result<IdbTransaction, JsValue>;
}

/// An open IndexedDB database with string keys and values.
#[wasm_bindgen]
pub struct IndexedDbStorage(IdbDatabase);

#[wasm_bindgen]
impl IndexedDbStorage {
    /// Opens or creates a database. The promise resolves to the storage.
    pub fn open(name: &str) -> Promise {
        promise(|resolve, reject| {
            let request = INDEXED_DB.with(|factory| factory.open_with_u32(name, 1))?;
            let opening = request.clone();
            let create = move || {
                let database = opening.result().map(IdbDatabase::unchecked_from_js);
                // A failure aborts the upgrade, and so fails the request.
                drop(database.and_then(|database| database.create_object_store(STORE)));
            };
            request.set_onupgradeneeded(Some(&callback(create)));
            let (opening, failed) = (request.clone(), request.clone());
            request.set_onerror(Some(&callback(move || {
                settle(&reject, &failed.error().ok().flatten().into())
            })));
            request.set_onsuccess(Some(&callback(move || {
                let database = IdbDatabase::unchecked_from_js(opening.result().unwrap_or_default());
                // An open connection would block the deletion of the database. The next request fails, and reopens it.
                let blocking = database.clone();
                database.set_onversionchange(Some(&callback(move || blocking.close())));
                settle(&resolve, &Self(database).into());
            })));
            Ok(())
        })
    }

    /// Resolves to the `[key, value]` pairs whose keys start with `prefix`, in the order of their keys.
    pub fn scan(&self, prefix: &str) -> Promise {
        promise(|resolve, reject| {
            let transaction = self.0.transaction_with_str(STORE)?;
            let store = transaction.object_store(STORE)?;
            // No prefix is followed by this character, which is the greatest.
            let range = IdbKeyRange::bound(&prefix.into(), &format!("{prefix}\u{ffff}").into())?;
            let (keys, values) = (
                store.get_all_keys_with_key(&range)?,
                store.get_all_with_key(&range)?,
            );
            on_end(&transaction, reject, move || {
                let (keys, values, entries) = (array_of(&keys), array_of(&values), Array::new());
                for index in 0..keys.length() {
                    entries.push(&Array::of2(&keys.get(index), &values.get(index)));
                }
                settle(&resolve, &entries);
            });
            Ok(())
        })
    }

    /// Stores the pairs of `puts` and deletes the keys of `deletes` atomically, if each `[key, value]` of `expected` holds.
    /// A null expects no entry. Resolves to whether they held.
    pub fn commit(&self, expected: Array, puts: Array, deletes: Array) -> Promise {
        promise(|resolve, reject| {
            let options = js_sys::JSON::parse(r#"{"durability":"strict"}"#)?;
            let transaction = self.0.unchecked_ref::<DurableDatabase>().transaction(
                STORE,
                "readwrite",
                &options,
            )?;
            let store = transaction.object_store(STORE)?;
            let reads = Vec::from_iter(
                pairs(&expected).filter_map(|(key, value)| Some((store.get(&key).ok()?, value))),
            );
            let (last, _) = reads
                .last()
                .cloned()
                .ok_or("a commit expects at least one key")?;
            let holds = move || {
                reads
                    .iter()
                    .all(|(read, value)| read.result().is_ok_and(|found| found.loose_eq(value)))
            };
            let (writing, held) = (transaction.clone(), holds.clone());
            last.set_onsuccess(Some(&callback(move || {
                if holds() && write(&writing, &store, &puts, &deletes).is_err() {
                    drop(writing.abort());
                }
            })));
            on_end(&transaction, reject, move || {
                settle(&resolve, &held().into())
            });
            Ok(())
        })
    }

    pub fn close(&self) {
        self.0.close();
    }
}

fn write(
    transaction: &IdbTransaction,
    store: &IdbObjectStore,
    puts: &Array,
    deletes: &Array,
) -> Result<(), JsValue> {
    for key in deletes.iter() {
        store.delete(&key)?;
    }
    for (key, value) in pairs(puts) {
        store.put_with_key(&value, &key)?;
    }
    // Without this, the commit waits for the page. If the page is frozen, the transaction blocks all other tabs.
    #[expect(
        deprecated,
        reason = "web-sys marks the method wrongly: it is part of IndexedDB 3.0"
    )]
    transaction.commit()
}

fn pairs(list: &Array) -> impl Iterator<Item = (JsValue, JsValue)> {
    list.iter()
        .map(Array::unchecked_from_js)
        .map(|pair: Array| (pair.get(0), pair.get(1)))
}

fn array_of(request: &IdbRequest) -> Array {
    request.result().unwrap_or_default().unchecked_into()
}

/// Calls `complete` when the transaction has committed, and `reject` if it is aborted.
fn on_end(transaction: &IdbTransaction, reject: Function, complete: impl FnOnce() + 'static) {
    let ended = transaction.clone();
    let end = Closure::once_into_js(move |event: web_sys::Event| match &*event.type_() {
        "complete" => complete(),
        _ => settle(&reject, &ended.error().into()),
    });
    // One closure serves both events, so that it is always called and freed.
    transaction.set_oncomplete(Some(end.unchecked_ref()));
    transaction.set_onabort(Some(end.unchecked_ref()));
}

/// Creates a promise that `start` settles later, or rejects with its error.
fn promise(start: impl FnOnce(Function, Function) -> Result<(), JsValue>) -> Promise {
    let mut start = Some(start);
    Promise::new(&mut |resolve, reject| {
        if let Some(Err(error)) = start.take().map(|start| start(resolve, reject.clone())) {
            settle(&reject, &error);
        }
    })
}

fn callback(call: impl FnOnce() + 'static) -> Function {
    let call: Box<dyn FnOnce()> = Box::new(call);
    Closure::once_into_js(call).unchecked_into()
}

fn settle(function: &Function, value: &JsValue) {
    // The functions of a promise never throw.
    drop(function.call1(&JsValue::UNDEFINED, value));
}

/// The channel on which the tabs of one storage announce their commits. Freeing it closes it.
#[wasm_bindgen]
pub struct Tabs {
    channel: BroadcastChannel,
    _listener: EventListener,
}

#[wasm_bindgen]
impl Tabs {
    /// Calls `listener` after each announcement of another tab.
    ///
    /// # Errors
    ///
    /// Fails if the runtime has no `BroadcastChannel`.
    #[wasm_bindgen(constructor)]
    pub fn new(name: &str, listener: Function) -> Result<Self, JsValue> {
        let channel = BroadcastChannel::new(name)?;
        let listener = EventListener::new(&channel, "message", move |_| {
            settle(&listener, &JsValue::UNDEFINED)
        });
        Ok(Self {
            channel,
            _listener: listener,
        })
    }

    /// # Errors
    ///
    /// Fails if the page is being unloaded.
    pub fn announce(&self) -> Result<(), JsValue> {
        self.channel.post_message(&JsValue::NULL)
    }
}

impl Drop for Tabs {
    fn drop(&mut self) {
        self.channel.close();
    }
}
