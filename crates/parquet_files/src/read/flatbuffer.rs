//! Reads the tables of a FlatBuffer in place, as "FlatBuffers Internals" describes them. Every
//! access takes constant time, and returns `None` if the field is absent or out of bounds.

/// A table. Its fields are numbered from 0 in schema order; a union takes two numbers.
#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    buffer: &'a [u8],
    start: usize,
}

impl<'a> Table<'a> {
    pub fn root(buffer: &'a [u8]) -> Option<Table<'a>> {
        Table { buffer, start: 0 }.table_at(0)
    }

    /// The little-endian bytes of a scalar. A writer omits a scalar that has its default value.
    pub fn scalar<const N: usize>(self, field: usize) -> Option<[u8; N]> {
        self.read(self.position(field)?)
    }

    pub fn table(self, field: usize) -> Option<Table<'a>> {
        self.table_at(self.position(field)?)
    }

    /// The bytes of a string, which are not checked to be UTF-8.
    pub fn string(self, field: usize) -> Option<&'a [u8]> {
        let (start, length) = self.vector(field)?;
        self.buffer.get(start..)?.get(..length)
    }

    /// An element of a vector of tables.
    pub fn element(self, field: usize, index: usize) -> Option<Table<'a>> {
        let (start, _) = self.vector(field).filter(|(_, length)| index < *length)?;
        self.table_at(start + 4 * index)
    }

    /// The position of a vector's first element, and its length.
    fn vector(self, field: usize) -> Option<(usize, usize)> {
        let start = self.follow(self.position(field)?)?;
        let length = u32::from_le_bytes(self.read(start)?);
        Some((start + 4, length as usize))
    }

    /// Looks a field up in the vtable, which holds its own size, the table's size and the offsets.
    fn position(self, field: usize) -> Option<usize> {
        let distance = i32::from_le_bytes(self.read(self.start)?);
        let vtable = usize::try_from(self.start as i64 - i64::from(distance)).ok()?;
        let entry = |at| Some(usize::from(u16::from_le_bytes(self.read(vtable + at)?)));
        let slot = 4 + 2 * field;
        let offset = if slot < entry(0)? { entry(slot)? } else { 0 };
        (offset != 0).then_some(self.start + offset)
    }

    fn table_at(self, position: usize) -> Option<Table<'a>> {
        let start = self.follow(position)?;
        Some(Table { start, ..self })
    }

    fn follow(self, position: usize) -> Option<usize> {
        position.checked_add(u32::from_le_bytes(self.read(position)?) as usize)
    }

    fn read<const N: usize>(self, position: usize) -> Option<[u8; N]> {
        self.buffer.get(position..)?.first_chunk().copied()
    }
}
