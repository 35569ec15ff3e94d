//! Encodes and decodes AMQP 0-9-1 fields for the test client. It shares no code with the host, so
//! a mistake in the host's codec cannot cancel itself out.

/// A value in a field table.
#[derive(Clone, Debug, PartialEq)]
pub enum Field {
    Bool(bool),
    Int(i64),
    Text(String),
    Timestamp(u64),
    Array(Vec<Field>),
    Table(Table),
}

pub type Table = Vec<(String, Field)>;

impl From<&str> for Field {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl Field {
    /// Returns an entry of this table.
    pub fn get(&self, name: &str) -> &Field {
        let Self::Table(table) = self else {
            panic!("{self:?} is not a table");
        };
        let entry = table.iter().find(|(key, _)| key == name);
        &entry.unwrap_or_else(|| panic!("no {name} in {table:?}")).1
    }
}

pub fn table(entries: &[(&str, Field)]) -> Table {
    let owned = |(name, value): &(&str, Field)| ((*name).to_owned(), value.clone());
    entries.iter().map(owned).collect()
}

/// Builds the payload of a frame.
#[derive(Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    pub fn method((class, method): (u16, u16)) -> Self {
        Self::default().short(class).short(method)
    }

    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub fn octet(self, value: u8) -> Self {
        self.raw(&[value])
    }

    pub fn short(self, value: u16) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn long(self, value: u32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn long_long(self, value: u64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn bits(self, bits: &[bool]) -> Self {
        let packed = bits
            .iter()
            .rev()
            .fold(0, |all, bit| all << 1 | u8::from(*bit));
        self.octet(packed)
    }

    pub fn text(self, text: &str) -> Self {
        self.octet(text.len().try_into().unwrap())
            .raw(text.as_bytes())
    }

    pub fn long_text(self, bytes: &[u8]) -> Self {
        self.long(bytes.len().try_into().unwrap()).raw(bytes)
    }

    pub fn table(self, table: &[(String, Field)]) -> Self {
        let entries = table.iter().fold(Self::default(), |writer, (name, value)| {
            writer.text(name).field(value)
        });
        self.long_text(&entries.0)
    }

    fn field(self, value: &Field) -> Self {
        match value {
            Field::Bool(flag) => self.octet(b't').octet(u8::from(*flag)),
            Field::Int(number) => self.octet(b'l').raw(&number.to_be_bytes()),
            Field::Text(text) => self.octet(b'S').long_text(text.as_bytes()),
            Field::Timestamp(seconds) => self.octet(b'T').long_long(*seconds),
            Field::Array(items) => {
                let items = items.iter().fold(Self::default(), Self::field);
                self.octet(b'A').long_text(&items.0)
            }
            Field::Table(table) => self.octet(b'F').table(table),
        }
    }
}

/// Reads the fields of a payload in order.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest;
        taken
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        self.take(N).try_into().unwrap()
    }

    pub fn octet(&mut self) -> u8 {
        self.take(1)[0]
    }

    pub fn short(&mut self) -> u16 {
        u16::from_be_bytes(self.array())
    }

    pub fn long(&mut self) -> u32 {
        u32::from_be_bytes(self.array())
    }

    pub fn long_long(&mut self) -> u64 {
        u64::from_be_bytes(self.array())
    }

    pub fn text(&mut self) -> String {
        let length = self.octet();
        String::from_utf8(self.take(length.into()).to_vec()).unwrap()
    }

    fn nested(&mut self) -> Self {
        let length = self.long();
        Self(self.take(length as usize))
    }

    pub fn table(&mut self) -> Table {
        let mut entries = self.nested();
        std::iter::from_fn(|| (!entries.0.is_empty()).then(|| (entries.text(), entries.field())))
            .collect()
    }

    fn field(&mut self) -> Field {
        match self.octet() {
            b't' => Field::Bool(self.octet() != 0),
            b'I' => Field::Int(i32::from_be_bytes(self.array()).into()),
            b'l' => Field::Int(i64::from_be_bytes(self.array())),
            b'S' => Field::Text(String::from_utf8_lossy(self.nested().0).into_owned()),
            b'T' => Field::Timestamp(self.long_long()),
            b'A' => {
                let mut items = self.nested();
                let next = || (!items.0.is_empty()).then(|| items.field());
                Field::Array(std::iter::from_fn(next).collect())
            }
            b'F' => Field::Table(self.table()),
            other => panic!("unexpected field type {:?}", char::from(other)),
        }
    }
}

/// The basic properties that the tests use.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Properties {
    pub content_type: Option<String>,
    pub headers: Option<Table>,
    pub delivery_mode: Option<u8>,
    pub priority: Option<u8>,
    pub correlation_id: Option<String>,
    pub reply_to: Option<String>,
    pub expiration: Option<String>,
    pub user_id: Option<String>,
}

impl Properties {
    pub fn persistent() -> Self {
        Self {
            delivery_mode: Some(2),
            ..Self::default()
        }
    }

    pub fn header(&self, name: &str) -> Field {
        Field::Table(self.headers.clone().unwrap_or_default())
            .get(name)
            .clone()
    }

    pub fn encode(&self) -> Vec<u8> {
        let text = |value: &Option<String>| value.as_ref().map(|it| Writer::default().text(it).0);
        let headers = self.headers.as_ref();
        let fields = [
            (15, text(&self.content_type)),
            (13, headers.map(|it| Writer::default().table(it).0)),
            (12, self.delivery_mode.map(|it| vec![it])),
            (11, self.priority.map(|it| vec![it])),
            (10, text(&self.correlation_id)),
            (9, text(&self.reply_to)),
            (8, text(&self.expiration)),
            (4, text(&self.user_id)),
        ];
        let (mut flags, mut values) = (0_u16, Vec::new());
        for (bit, value) in fields {
            if let Some(value) = value {
                flags |= 1 << bit;
                values.extend(value);
            }
        }
        Writer::default().short(flags).raw(&values).0
    }

    pub fn decode(reader: &mut Reader<'_>) -> Self {
        let flags = reader.short();
        let mut properties = Self::default();
        for bit in (2..16).rev().filter(|bit| flags >> bit & 1 == 1) {
            match bit {
                15 => properties.content_type = Some(reader.text()),
                13 => properties.headers = Some(reader.table()),
                12 => properties.delivery_mode = Some(reader.octet()),
                11 => properties.priority = Some(reader.octet()),
                10 => properties.correlation_id = Some(reader.text()),
                9 => properties.reply_to = Some(reader.text()),
                8 => properties.expiration = Some(reader.text()),
                6 => _ = reader.long_long(),
                4 => properties.user_id = Some(reader.text()),
                _ => _ = reader.text(),
            }
        }
        properties
    }
}
