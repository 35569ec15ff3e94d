//! Validates changes to exchanges and bindings, and collects them as edits.
//!
//! A plan sees the table together with its own earlier changes, and never modifies the table. A
//! change that fails leaves the plan as it was.

use std::collections::BTreeMap;

use super::{
    Binding, BindingEntry, Creator, Destination, ExchangeDefinition, ExchangeEntry, ExchangeKind,
    ExchangeName, ExchangeTable, MAX_KEY_LENGTH,
};
use crate::code::Code;
use crate::definition::Pattern;

/// The approximate memory that all exchanges and bindings may take, in bytes. It is enough for
/// about 130,000 bindings with keys of three words.
pub const MAX_TABLE_BYTES: usize = 256 << 20;

/// The maximum size of one binding's arguments, in bytes.
const MAX_ARGUMENT_BYTES: usize = 16 << 10;

/// The reason why a change to exchanges or bindings is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoutingError {
    #[error("exchange \"{0}\" is not defined; define it first")]
    Unknown(ExchangeName),
    #[error(
        "the default exchange cannot be defined, deleted or bound, because it routes to every \
         queue by name; name another exchange"
    )]
    Default,
    #[error(
        "exchange \"{0}\" is reserved and cannot be created, changed or deleted; choose a name \
         without \"amq.\""
    )]
    Reserved(ExchangeName),
    #[error(
        "inequivalent arg '{attribute}' for exchange \"{name}\": received {wanted} but current is \
         {current}; use the current settings or a new exchange name"
    )]
    Mismatch {
        name: ExchangeName,
        attribute: &'static str,
        current: String,
        wanted: String,
    },
    #[error(
        "exchange \"{0}\" has bindings, so it was not deleted; remove them first, or ask an \
         administrator if your token cannot see or remove them all"
    )]
    InUse(ExchangeName),
    #[error("the binding's key has {0} bytes; use at most {MAX_KEY_LENGTH}")]
    KeyTooLong(usize),
    #[error("the binding's arguments take {0} bytes; use at most {MAX_ARGUMENT_BYTES}")]
    ArgumentsTooLarge(usize),
    #[error("the binding's x-match is not valid; use all, any, all-with-x or any-with-x")]
    InvalidMode,
    #[error(
        "the quota for exchanges and bindings is exceeded: the definitions take {used} bytes, but \
         the quota is {limit} bytes; delete exchanges or bindings that are no longer needed"
    )]
    Quota { used: usize, limit: usize },
}

impl RoutingError {
    /// Returns the error's code.
    #[must_use]
    pub fn code(&self) -> Code {
        match self {
            Self::Unknown(_) => Code::UnknownExchange,
            Self::Default | Self::Reserved(_) => Code::ReservedName,
            Self::Mismatch { .. } => Code::ExchangeMismatch,
            Self::InUse(..) => Code::ExchangeInUse,
            Self::KeyTooLong(_) | Self::ArgumentsTooLarge(_) | Self::InvalidMode => {
                Code::InvalidDefinition
            }
            Self::Quota { .. } => Code::TooManyDefinitions,
        }
    }
}

/// A batch of changes to exchanges and bindings. Each changed object maps to its new entry, or to
/// `None` if it is removed.
#[derive(Debug, Default)]
pub struct Edits {
    pub exchanges: BTreeMap<ExchangeName, Option<ExchangeEntry>>,
    pub bindings: BTreeMap<Binding, Option<BindingEntry>>,
}

impl Edits {
    /// Returns `true` if there are no changes to exchanges or bindings.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.exchanges.is_empty() && self.bindings.is_empty()
    }

    /// Returns whether applying these edits to `table` would add, change or remove a stored
    /// binding, or an exchange that is not temporary. A temporary exchange is both non-durable and
    /// auto-delete.
    #[must_use]
    pub fn is_durable(&self, table: &ExchangeTable) -> bool {
        let mut exchanges = self
            .exchanges
            .iter()
            .flat_map(|(name, new)| new.iter().chain(table.get(name).map(|old| &old.entry)));
        let bindings = self.bindings.iter();
        let mut bindings = bindings.flat_map(|(it, new)| new.iter().chain(table.binding(it)));
        exchanges.any(|it| it.definition.durable || !it.definition.auto_delete)
            || bindings.any(|it| it.row.is_some())
    }
}

/// A set of changes to exchanges and bindings that have been validated but not yet applied to the
/// [`ExchangeTable`].
pub struct Plan<'a> {
    table: &'a ExchangeTable,
    edits: Edits,
    /// The number of outgoing bindings that each exchange will have once the plan is applied. Only
    /// exchanges whose bindings change are listed.
    sizes: BTreeMap<ExchangeName, usize>,
    /// The bytes of memory that this plan's new exchanges and bindings use, grouped by who created
    /// them. Each creator has a memory quota.
    added: BTreeMap<Creator, usize>,
    next_row: u64,
}

impl<'a> Plan<'a> {
    /// Creates an empty set of changes to the exchanges and bindings in `table`.
    #[must_use]
    pub fn new(table: &'a ExchangeTable) -> Self {
        Self {
            table,
            edits: Edits::default(),
            sizes: BTreeMap::new(),
            added: BTreeMap::new(),
            next_row: table.next_row,
        }
    }

    /// Returns the table as it was before the plan.
    #[must_use]
    pub fn table(&self) -> &'a ExchangeTable {
        self.table
    }

    /// Returns the edits to apply.
    #[must_use]
    pub fn finish(self) -> Edits {
        self.edits
    }

    /// Looks up an exchange as if the pending changes had already been applied.
    #[must_use]
    pub fn exchange(&self, name: &ExchangeName) -> Option<&ExchangeEntry> {
        match self.edits.exchanges.get(name) {
            Some(edited) => edited.as_ref(),
            None => self.table.get(name).map(|exchange| &exchange.entry),
        }
    }

    /// Looks up a binding's metadata as if the pending changes had already been applied.
    #[must_use]
    pub fn binding(&self, binding: &Binding) -> Option<&BindingEntry> {
        match self.edits.bindings.get(binding) {
            Some(edited) => edited.as_ref(),
            None => self.table.binding(binding),
        }
    }

    /// Returns whether the plan creates or alters this exchange.
    #[must_use]
    pub fn defines(&self, name: &ExchangeName) -> bool {
        self.edits.exchanges.get(name).is_some_and(Option::is_some)
    }

    /// Returns whether the plan creates or alters any exchange.
    #[must_use]
    pub fn defines_exchanges(&self) -> bool {
        self.edits.exchanges.values().any(Option::is_some)
    }

    /// Creates an exchange unless it exists. Returns whether it is new.
    ///
    /// # Errors
    /// Fails if the exchange exists with other attributes, its name is reserved, or the creator's
    /// quota is used up.
    pub fn declare(
        &mut self,
        name: &ExchangeName,
        definition: &ExchangeDefinition,
        creator: &Creator,
    ) -> Result<bool, RoutingError> {
        if name.is_default() {
            return Err(RoutingError::Default);
        }
        if let Some(known) = self.exchange(name) {
            return check_equivalent(name, &known.definition, definition).map(|()| false);
        }
        if name.is_reserved() {
            return Err(RoutingError::Reserved(name.clone()));
        }
        let entry = ExchangeEntry::new(definition.clone(), creator.clone());
        self.charge(creator, entry.bytes(name))?;
        self.edits.exchanges.insert(name.clone(), Some(entry));
        Ok(true)
    }

    /// Creates or updates an exchange, and returns whether anything changed. The kind and
    /// durability of an existing exchange cannot be changed.
    ///
    /// A plugin can request bindings in its manifest, but only to exchanges that allow it.
    /// `subscribers` holds the name patterns of the allowed plugins. If a plugin no longer matches,
    /// the bindings from its manifest are removed.
    ///
    /// # Errors
    /// Same as [`Self::declare`].
    pub fn define(
        &mut self,
        name: &ExchangeName,
        definition: &ExchangeDefinition,
        subscribers: &[Pattern],
        creator: &Creator,
    ) -> Result<bool, RoutingError> {
        let known = self.exchange(name).cloned();
        match known.as_ref().filter(|_| !name.is_reserved()) {
            Some(known) => {
                let fixed = ExchangeDefinition {
                    kind: known.definition.kind,
                    durable: known.definition.durable,
                    ..definition.clone()
                };
                check_equivalent(name, &fixed, definition)?;
            }
            None => {
                self.declare(name, definition, creator)?;
            }
        }
        let entry = ExchangeEntry {
            definition: definition.clone(),
            subscribers: subscribers.to_vec(),
            creator: creator.clone(),
        };
        let is_changed = known.is_none_or(|known| {
            known.definition != entry.definition || known.subscribers != entry.subscribers
        });
        if is_changed {
            let bindings = self
                .table
                .get(name)
                .into_iter()
                .flat_map(|it| it.bindings());
            let revoked = bindings.filter(
                |(_, it)| matches!(&it.creator, Creator::Manifest(plugin) if !entry.admits(plugin)),
            );
            let revoked = revoked.map(|(binding, _)| binding.clone()).collect();
            self.edits.exchanges.insert(name.clone(), Some(entry));
            self.remove_bindings(revoked);
        }
        Ok(is_changed)
    }

    /// Deletes an exchange with the bindings from and to it. Returns whether it existed.
    ///
    /// # Errors
    /// Fails if the name is reserved, or if `if_unused` is set and the exchange has bindings.
    pub fn delete(&mut self, name: &ExchangeName, if_unused: bool) -> Result<bool, RoutingError> {
        if name.is_default() {
            return Err(RoutingError::Default);
        }
        if name.is_reserved() {
            return Err(RoutingError::Reserved(name.clone()));
        }
        if self.exchange(name).is_none() {
            return Ok(false);
        }
        if if_unused && self.size(name) > 0 {
            return Err(RoutingError::InUse(name.clone()));
        }
        let attached = self.remove_exchange(name);
        self.remove_bindings(attached);
        Ok(true)
    }

    /// Adds a binding if it does not exist yet, and returns whether it was added.
    ///
    /// If the destination is a queue, the caller must check that the queue exists.
    /// `is_queue_durable` says whether that queue survives a restart.
    ///
    /// # Errors
    /// Fails if an exchange does not exist, the binding is invalid, or `creator` has used up its
    /// memory quota.
    pub fn bind(
        &mut self,
        binding: &Binding,
        is_queue_durable: bool,
        creator: &Creator,
    ) -> Result<bool, RoutingError> {
        check_not_default(binding)?;
        let find = |name: &ExchangeName| {
            let found = self.exchange(name).map(|entry| &entry.definition);
            found.ok_or_else(|| RoutingError::Unknown(name.clone()))
        };
        let source = find(&binding.source)?;
        let is_stored = match &binding.destination {
            Destination::Queue(_) => is_queue_durable,
            Destination::Exchange(name) => find(name).map(|_| true)?,
        };
        check_binding(binding, source.kind)?;
        if let Some(known) = self.binding(binding) {
            // A binding that a caller asked for must outlive the manifest that also lists it.
            if matches!(known.creator, Creator::Manifest(_)) && known.creator != *creator {
                let (row, creator) = (known.row, creator.clone());
                let entry = BindingEntry { row, creator };
                self.edits.bindings.insert(binding.clone(), Some(entry));
            }
            return Ok(false);
        }
        self.charge(creator, binding.bytes())?;
        let entry = BindingEntry {
            row: is_stored.then_some(self.next_row),
            creator: creator.clone(),
        };
        self.next_row += 1;
        let size = self.size(&binding.source) + 1;
        self.sizes.insert(binding.source.clone(), size);
        self.edits.bindings.insert(binding.clone(), Some(entry));
        Ok(true)
    }

    /// Removes a binding. Returns whether it existed.
    ///
    /// # Errors
    /// Fails if the binding names the default exchange.
    pub fn unbind(&mut self, binding: &Binding) -> Result<bool, RoutingError> {
        check_not_default(binding)?;
        let exists = self.binding(binding).is_some();
        self.remove(binding);
        Ok(exists)
    }

    /// Removes a binding if it exists.
    pub fn remove(&mut self, binding: &Binding) {
        self.remove_bindings(vec![binding.clone()]);
    }

    /// Removes all bindings that lead to a destination.
    pub fn unbind_all(&mut self, destination: &Destination) {
        let bindings = self.bindings_to(destination);
        self.remove_bindings(bindings);
    }

    fn size(&self, name: &ExchangeName) -> usize {
        let before = || self.table.get(name).map_or(0, |it| it.bindings.len());
        self.sizes.get(name).copied().unwrap_or_else(before)
    }

    /// Returns the bindings to `destination` from both the table and the pending changes. Bindings
    /// that are pending removal are not filtered out.
    fn bindings_to(&self, destination: &Destination) -> Vec<Binding> {
        let edited = self.edits.bindings.keys();
        let edited = edited.filter(|it| it.destination == *destination);
        let before = self.table.bindings_to(destination);
        before.chain(edited).cloned().collect()
    }

    /// Adds the deletion of an exchange to the pending changes. Returns the bindings to and from
    /// that exchange, which the caller must also remove.
    fn remove_exchange(&mut self, name: &ExchangeName) -> Vec<Binding> {
        self.edits.exchanges.insert(name.clone(), None);
        let mut attached = self.bindings_to(&Destination::Exchange(name.clone()));
        if self.size(name) > 0 {
            let before = self.table.get(name).into_iter();
            let before = before.flat_map(|it| it.bindings()).map(|(it, _)| it);
            let edited = self.edits.bindings.keys().filter(|it| it.source == *name);
            attached.extend(before.chain(edited).cloned());
        }
        attached
    }

    /// Removes bindings, and each auto-delete exchange that thereby loses its last binding.
    fn remove_bindings(&mut self, mut bindings: Vec<Binding>) {
        while let Some(binding) = bindings.pop() {
            if self.binding(&binding).is_none() {
                continue;
            }
            let source = binding.source.clone();
            self.edits.bindings.insert(binding, None);
            let size = self.size(&source).saturating_sub(1);
            self.sizes.insert(source.clone(), size);
            let entry = self.exchange(&source);
            if size == 0 && entry.is_some_and(|it| it.definition.auto_delete) {
                bindings.extend(self.remove_exchange(&source));
            }
        }
    }

    /// Counts `bytes` against the memory quota of `creator`, or fails if that would exceed the
    /// quota.
    fn charge(&mut self, creator: &Creator, bytes: usize) -> Result<(), RoutingError> {
        // All exchanges and bindings share one memory budget. An access token or a plugin may use
        // three quarters of what the other creators have left, and the host may use all of it.
        let usage = [&self.table.usage, &self.added];
        let all: usize = usage.iter().flat_map(|it| it.values()).sum();
        let used: usize = usage.iter().filter_map(|it| it.get(creator)).sum();
        let free = MAX_TABLE_BYTES.saturating_sub(all - used);
        let limit = match creator {
            Creator::Host => free,
            Creator::Token(_) | Creator::Manifest(_) => free - free / 4,
        };
        if used + bytes > limit {
            return Err(RoutingError::Quota { used, limit });
        }
        *self.added.entry(creator.clone()).or_default() += bytes;
        Ok(())
    }
}

/// Checks that an existing exchange is being redeclared with the same attributes. Returns an error
/// for the first attribute that differs.
fn check_equivalent(
    name: &ExchangeName,
    current: &ExchangeDefinition,
    wanted: &ExchangeDefinition,
) -> Result<(), RoutingError> {
    let mut pairs = current.attributes().into_iter().zip(wanted.attributes());
    match pairs.find(|(current, wanted)| current != wanted) {
        None => Ok(()),
        Some(((attribute, current), (_, wanted))) => Err(RoutingError::Mismatch {
            name: name.clone(),
            attribute,
            current,
            wanted,
        }),
    }
}

fn check_not_default(binding: &Binding) -> Result<(), RoutingError> {
    let is_to_default =
        matches!(&binding.destination, Destination::Exchange(to) if to.is_default());
    match binding.source.is_default() || is_to_default {
        true => Err(RoutingError::Default),
        false => Ok(()),
    }
}

fn check_binding(binding: &Binding, kind: ExchangeKind) -> Result<(), RoutingError> {
    let bytes = binding.arguments.bytes();
    if binding.key.len() > MAX_KEY_LENGTH {
        Err(RoutingError::KeyTooLong(binding.key.len()))
    } else if bytes > MAX_ARGUMENT_BYTES {
        Err(RoutingError::ArgumentsTooLarge(bytes))
    } else if kind == ExchangeKind::Headers && !binding.arguments.has_valid_mode() {
        Err(RoutingError::InvalidMode)
    } else {
        Ok(())
    }
}
