//! Edits individual sections of a WebAssembly module or component, leaving all other bytes
//! unchanged. Every function returns `None` for malformed input.

use std::borrow::Cow;

use wasm_encoder::{ConstExpr, Encode, GlobalType, SectionId, ValType};
use wasmparser::{
    BinaryReader, FromReader, FuncType, FunctionBody, Import, ImportSectionReader, SectionLimited,
    TypeSectionReader,
};

/// The length of the magic number and version at the start of a file, in bytes.
const HEADER: usize = 8;

/// A WebAssembly module or component, split into its sections.
pub(super) struct Binary<'a> {
    header: &'a [u8],
    sections: Vec<(u8, Cow<'a, [u8]>)>,
}

impl<'a> Binary<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = BinaryReader::new(bytes, 0);
        let header = reader.read_bytes(HEADER).ok()?;
        let mut sections = Vec::new();
        while !reader.eof() {
            let id = reader.read_u8().ok()?;
            let length = reader.read_var_u32().ok()?;
            sections.push((id, reader.read_bytes(length as usize).ok()?.into()));
        }
        Some(Self { header, sections })
    }

    pub(super) fn write(&self) -> Vec<u8> {
        let mut bytes = self.header.to_vec();
        for (id, content) in &self.sections {
            bytes.push(*id);
            content.encode(&mut bytes);
        }
        bytes
    }

    /// Returns whether any section was replaced or added.
    pub(super) fn is_changed(&self) -> bool {
        let mut sections = self.sections.iter();
        sections.any(|(_, content)| matches!(content, Cow::Owned(_)))
    }

    /// Returns the contents of all sections with the given id.
    pub(super) fn all(&self, wanted: SectionId) -> impl Iterator<Item = &[u8]> {
        let sections = self.sections.iter();
        sections.filter_map(move |(id, content)| (*id == wanted as u8).then_some(&**content))
    }

    /// Returns mutable references to the contents of all sections with the given id.
    pub(super) fn all_mut(
        &mut self,
        wanted: impl Into<u8>,
    ) -> impl Iterator<Item = &mut Cow<'a, [u8]>> {
        let wanted = wanted.into();
        let sections = self.sections.iter_mut();
        sections.filter_map(move |(id, content)| (*id == wanted).then_some(content))
    }

    /// Returns the content of the custom section called `name`.
    pub(super) fn custom(&self, name: &str) -> Option<&[u8]> {
        let name = encoded(name);
        self.all(SectionId::Custom)
            .find_map(|content| content.strip_prefix(name.as_slice()))
    }

    /// Adds a custom section at the end.
    pub(super) fn add_custom(&mut self, name: &str, content: &[u8]) {
        let content = [encoded(name).as_slice(), content].concat();
        self.sections
            .push((SectionId::Custom as u8, content.into()));
    }

    /// Parses the items of the first section with the given id.
    pub(super) fn items<'b, T: FromReader<'b>>(&'b self, id: SectionId) -> Option<Vec<T>> {
        let section = SectionLimited::<T>::new(BinaryReader::new(self.all(id).next()?, 0));
        section.ok()?.into_iter().map(Result::ok).collect()
    }

    /// Returns the imports of a module.
    pub(super) fn imports(&self) -> Option<Vec<Import<'_>>> {
        let reader = BinaryReader::new(self.all(SectionId::Import).next()?, 0);
        let imports = ImportSectionReader::new(reader).ok()?.into_imports();
        imports.map(Result::ok).collect()
    }

    /// Returns the function signatures in the module's type section. Returns `None` if the section
    /// is missing or malformed, or defines any other kind of type.
    pub(super) fn function_types(&self) -> Option<Vec<FuncType>> {
        let reader = BinaryReader::new(self.all(SectionId::Type).next()?, 0);
        let types = TypeSectionReader::new(reader).ok()?;
        types.into_iter_err_on_gc_types().map(Result::ok).collect()
    }

    /// Replaces the content of a section.
    pub(super) fn replace(&mut self, id: SectionId, content: Vec<u8>) -> Option<()> {
        *self.all_mut(id).next()? = content.into();
        Some(())
    }

    /// Appends an encoded item to a section and returns the item's position in the section.
    pub(super) fn append(&mut self, id: SectionId, item: &[u8]) -> Option<u32> {
        let before = self.all(id).next()?;
        let mut reader = BinaryReader::new(before, 0);
        let count = reader.read_var_u32().ok()?;
        let mut after = encoded(&count.checked_add(1)?);
        after.extend_from_slice(&before[reader.current_position()..]);
        after.extend_from_slice(item);
        self.replace(id, after)?;
        Some(count)
    }

    /// Appends a mutable `i32` global to the module. Returns `None` if the global section is
    /// missing or malformed.
    ///
    /// The result is the new global's position in that section. Add the number of imported globals
    /// to get its WebAssembly index.
    pub(super) fn add_variable(&mut self, initial: i32) -> Option<u32> {
        let mut global = encoded(&GlobalType {
            val_type: ValType::I32,
            mutable: true,
            shared: false,
        });
        ConstExpr::i32_const(initial).encode(&mut global);
        self.append(SectionId::Global, &global)
    }

    /// Inserts instructions at the start of a function. `function` is its position, not counting
    /// imported functions.
    pub(super) fn prepend(&mut self, function: usize, instructions: &[u8]) -> Option<()> {
        let bodies: Vec<FunctionBody<'_>> = self.items(SectionId::Code)?;
        let body = bodies.get(function)?;
        let bytes = body.as_bytes();
        let operators = body.get_binary_reader_for_operators().ok()?;
        let (locals, rest) = bytes.split_at(bytes.len() - operators.bytes_remaining());
        self.replace_body(function, &[locals, instructions, rest].concat())
    }

    /// Replaces the locals and instructions of a function. `function` is its position, not counting
    /// imported functions.
    pub(super) fn replace_body(&mut self, function: usize, replacement: &[u8]) -> Option<()> {
        let bodies: Vec<FunctionBody<'_>> = self.items(SectionId::Code)?;
        let mut code = encoded(&bodies.len());
        for (position, body) in bodies.iter().enumerate() {
            if position == function {
                replacement.encode(&mut code);
            } else {
                body.as_bytes().encode(&mut code);
            }
        }
        self.replace(SectionId::Code, code)
    }
}

/// Returns whether `marker` occurs anywhere in `bytes`.
pub(crate) fn contains(bytes: &[u8], marker: &[u8]) -> bool {
    memchr::memmem::find(bytes, marker).is_some()
}

/// Encodes a value in the WebAssembly binary format.
pub(super) fn encoded(value: &(impl Encode + ?Sized)) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    bytes
}
