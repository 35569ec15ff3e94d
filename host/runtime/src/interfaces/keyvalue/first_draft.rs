//! `wasi:keyvalue@0.2.0-draft`, the earlier draft that components for wasmCloud and other hosts
//! import. It accesses the same state, but its cursors are numbers and its counters are unsigned.

use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Linker, Lower, Resource, ResourceType};

use super::super::Guest;
use super::super::bindings::wasi::keyvalue::store::{Error, Host as _, HostBucket as _};
use super::super::bindings::wasi::keyvalue::{atomics::Host as _, batch::Host as _};
use super::Bucket;

#[derive(ComponentType, Lower)]
#[component(record)]
struct KeyResponse {
    keys: Vec<String>,
    cursor: Option<u64>,
}

type GuestStore<'a> = StoreContextMut<'a, Guest>;
type DraftResult<T> = wasmtime::Result<(Result<T, Error>,)>;
type Pairs = Vec<Option<(String, Vec<u8>)>>;

fn other<T>(text: &str) -> Result<T, Error> {
    Err(Error::Other(text.to_owned()))
}

async fn list_keys(
    guest: &mut Guest,
    bucket: Resource<Bucket>,
    cursor: Option<u64>,
) -> DraftResult<KeyResponse> {
    let after = match cursor {
        None => None,
        Some(cursor) => match guest.cursors.find(cursor) {
            Some(key) => Some(key),
            None => {
                return Ok((other(
                    "the cursor is unknown or has expired; list the keys from the beginning",
                ),));
            }
        },
    };
    let page = guest.list_keys(bucket, after).await?;
    let page = page.map(|page| KeyResponse {
        keys: page.keys,
        cursor: page.cursor.map(|key| guest.cursors.keep(key)),
    });
    Ok((page,))
}

async fn increment(
    guest: &mut Guest,
    bucket: Resource<Bucket>,
    key: String,
    delta: u64,
) -> DraftResult<u64> {
    let Ok(delta) = i64::try_from(delta) else {
        return Ok((other(
            "the amount by which to increment the counter exceeds the maximum of \
             2^63-1",
        ),));
    };
    let again = Resource::new_borrow(bucket.rep());
    let after = match guest.increment(bucket, key.clone(), delta).await? {
        Ok(after) => after,
        Err(error) => return Ok((Err(error),)),
    };
    let Ok(after) = u64::try_from(after) else {
        // The result cannot be returned, so undo the increment.
        return Ok((match guest.increment(again, key, -delta).await? {
            Ok(_) => other(
                "the counter would become negative, and this version of wasi:keyvalue \
                 supports only unsigned counters",
            ),
            Err(error) => Err(error),
        },));
    };
    Ok((Ok(after),))
}

async fn get_many(
    guest: &mut Guest,
    bucket: Resource<Bucket>,
    keys: Vec<String>,
) -> DraftResult<Pairs> {
    let found = guest.get_many(bucket, keys).await?;
    let pairs = found.map(|found| {
        let pairs = found.into_iter().map(|(key, value)| Some((key, value?)));
        pairs.collect()
    });
    Ok((pairs,))
}

/// Links the interfaces of `wasi:keyvalue@0.2.0-draft`.
pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut store = linker.instance("wasi:keyvalue/store@0.2.0-draft")?;
    let bucket = ResourceType::host::<Bucket>();
    store.resource("bucket", bucket, |mut store: GuestStore<'_>, rep| {
        store
            .data_mut()
            .table
            .delete(Resource::<Bucket>::new_own(rep))?;
        Ok(())
    })?;
    store.func_wrap("open", |mut store: GuestStore<'_>, (name,): (String,)| {
        Ok((store.data_mut().open(name)?,))
    })?;
    store.func_wrap_async(
        "[method]bucket.get",
        |mut store: GuestStore<'_>, (bucket, key): (Resource<Bucket>, String)| {
            Box::new(async move { Ok((store.data_mut().get(bucket, key).await?,)) })
        },
    )?;
    store.func_wrap_async(
        "[method]bucket.set",
        |mut store: GuestStore<'_>, (bucket, key, value): (Resource<Bucket>, String, Vec<u8>)| {
            Box::new(async move { Ok((store.data_mut().set(bucket, key, value).await?,)) })
        },
    )?;
    store.func_wrap_async(
        "[method]bucket.delete",
        |mut store: GuestStore<'_>, (bucket, key): (Resource<Bucket>, String)| {
            Box::new(async move { Ok((store.data_mut().delete(bucket, key).await?,)) })
        },
    )?;
    store.func_wrap_async(
        "[method]bucket.exists",
        |mut store: GuestStore<'_>, (bucket, key): (Resource<Bucket>, String)| {
            Box::new(async move { Ok((store.data_mut().exists(bucket, key).await?,)) })
        },
    )?;
    store.func_wrap_async(
        "[method]bucket.list-keys",
        |mut store: GuestStore<'_>, (bucket, cursor): (Resource<Bucket>, Option<u64>)| {
            Box::new(async move { list_keys(store.data_mut(), bucket, cursor).await })
        },
    )?;
    linker
        .instance("wasi:keyvalue/atomics@0.2.0-draft")?
        .func_wrap_async(
            "increment",
            |mut store: GuestStore<'_>, (bucket, key, delta): (Resource<Bucket>, String, u64)| {
                Box::new(async move { increment(store.data_mut(), bucket, key, delta).await })
            },
        )?;
    batch(linker)
}

fn batch(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut batch = linker.instance("wasi:keyvalue/batch@0.2.0-draft")?;
    batch.func_wrap_async(
        "get-many",
        |mut store: GuestStore<'_>, (bucket, keys): (Resource<Bucket>, Vec<String>)| {
            Box::new(async move { get_many(store.data_mut(), bucket, keys).await })
        },
    )?;
    batch.func_wrap_async(
        "set-many",
        |mut store: GuestStore<'_>, (bucket, pairs): (Resource<Bucket>, Vec<(String, Vec<u8>)>)| {
            Box::new(async move { Ok((store.data_mut().set_many(bucket, pairs).await?,)) })
        },
    )?;
    batch.func_wrap_async(
        "delete-many",
        |mut store: GuestStore<'_>, (bucket, keys): (Resource<Bucket>, Vec<String>)| {
            Box::new(async move { Ok((store.data_mut().delete_many(bucket, keys).await?,)) })
        },
    )
}
