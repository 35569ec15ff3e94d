//! A manager's name belongs to its store from the first batch on, or once a queue has its home
//! there. Numbers and homes go by it, so it must not change with a forgotten flag, or with the
//! owner of a shared store.

use oncue_core::unit_of_work::StateWrite;
use oncue_store::{Store, StoreError};

use super::ManagerState;
use crate::contract::channel::DEFAULT_NAME;

/// No plugin can have this namespace of state.
const NAMESPACE: &str = "oncue/manager";
const KEY: &str = "name";

/// The name that holds: the store's, or else the setting.
pub(crate) fn settle(store: &dyn Store, setting: &str) -> Result<String, StoreError> {
    let Some((bytes, _)) = store.state(NAMESPACE, KEY)? else {
        return Ok(setting.to_owned());
    };
    let kept = String::from_utf8_lossy(&bytes).into_owned();
    if kept != setting {
        tracing::warn!(
            "setting \"name\" is {setting:?}, but other queue managers know this store as \
             {kept:?}, so that name holds; correct the setting"
        );
    }
    Ok(kept)
}

/// What the unit of a batch must write, unless an earlier one has. The default is nobody's choice,
/// so it is not kept.
pub(crate) fn keep(shared: &ManagerState) -> Option<StateWrite> {
    let is_kept = matches!(shared.store.state(NAMESPACE, KEY), Ok(Some(_)));
    (!is_kept && shared.name != DEFAULT_NAME).then(|| StateWrite {
        namespace: NAMESPACE.to_owned(),
        key: KEY.to_owned(),
        value: Some(shared.name.clone().into_bytes().into()),
    })
}
