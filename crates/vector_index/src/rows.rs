//! A table of rows of equal width, allocated in chunks so that growth never copies more than one
//! chunk.

const CHUNK_BYTES_MAX: usize = 256 << 10;
/// Limits the unused part of the last chunk if rows are narrow.
const CHUNK_ROWS_MAX: usize = 2048;

pub(crate) struct Rows<T> {
    width: usize,
    /// A chunk holds `1 << shift` rows.
    shift: u32,
    chunks: Vec<Vec<T>>,
    len: u32,
}

impl<T: Copy> Rows<T> {
    pub fn new(width: usize) -> Rows<T> {
        let shift = (CHUNK_BYTES_MAX / (width * size_of::<T>()))
            .clamp(1, CHUNK_ROWS_MAX)
            .ilog2();
        Rows {
            width,
            shift,
            chunks: Vec::new(),
            len: 0,
        }
    }

    pub fn len(&self) -> u32 {
        self.len
    }

    pub fn width(&self) -> usize {
        self.width
    }

    #[inline]
    pub fn get(&self, row: u32) -> &[T] {
        let (chunk, start) = self.locate(row);
        &self.chunks[chunk][start..][..self.width]
    }

    pub fn get_mut(&mut self, row: u32) -> &mut [T] {
        let (chunk, start) = self.locate(row);
        &mut self.chunks[chunk][start..start + self.width]
    }

    /// Appends a row filled with `value` and returns it.
    pub fn push(&mut self, value: T) -> &mut [T] {
        let (chunk, start) = self.locate(self.len);
        if start == 0 {
            self.chunks.push(Vec::new());
        }
        let values = &mut self.chunks[chunk];
        if values.len() == values.capacity() {
            // The first chunk grows by doubling, which keeps small tables small. Later chunks are
            // allocated at full size.
            let more = if chunk == 0 {
                start.max(self.width)
            } else {
                self.width << self.shift
            };
            values.reserve_exact(more);
        }
        values.resize(start + self.width, value);
        self.len += 1;
        &mut values[start..]
    }

    /// Frees the chunk before that of `row`, for a last pass over the table in order.
    pub fn release_chunk_before(&mut self, row: u32) {
        if let Some(chunk) = self.locate(row).0.checked_sub(1) {
            self.chunks[chunk] = Vec::new();
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let chunk_values = self.chunks.first().map_or(0, Vec::capacity);
        self.chunks.len() * (chunk_values * size_of::<T>() + size_of::<Vec<T>>())
    }

    #[inline]
    fn locate(&self, row: u32) -> (usize, usize) {
        let within = row & ((1 << self.shift) - 1);
        ((row >> self.shift) as usize, within as usize * self.width)
    }
}
