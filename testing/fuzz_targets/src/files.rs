//! Inputs that consist of several files, and the fields of their headers.
//!
//! Input: for each file its length, u32, and its bytes.

use std::path::Path;

use platform::{Disk, DiskFile, OpenOptions, SimulatedDisk};

const FILES_MAX: usize = 4;

/// Splits an input into files. The last one may be shorter than its length says.
pub(crate) fn split(mut data: &[u8]) -> Vec<Vec<u8>> {
    let mut files = Vec::new();
    while files.len() < FILES_MAX {
        let Some((length, rest)) = data.split_first_chunk::<4>() else {
            break;
        };
        let length = (u32::from_le_bytes(*length) as usize).min(rest.len());
        let (file, rest) = rest.split_at(length);
        files.push(file.to_vec());
        data = rest;
    }
    files
}

/// The files of a directory as one input.
pub(crate) fn join(disk: &SimulatedDisk, directory: &Path) -> Vec<u8> {
    let mut input = Vec::new();
    for entry in disk.list(directory).expect("it was made") {
        let file = disk
            .open(&directory.join(&entry.name), OpenOptions::default())
            .expect("it was listed");
        let mut bytes = vec![0; entry.len as usize];
        file.read_at(&mut bytes, 0)
            .expect("the simulated disk works");
        crate::stored::put(&mut input, &bytes);
    }
    input
}

pub(crate) fn write(disk: &SimulatedDisk, path: &Path, bytes: &[u8]) {
    let options = OpenOptions {
        create: true,
        write: true,
        ..OpenOptions::default()
    };
    let file = disk
        .open(path, options)
        .expect("the simulated disk is not full");
    file.write_all_at(bytes, 0)
        .expect("the simulated disk is not full");
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Stores at `at` the CRC-32C of all other bytes.
pub(crate) fn seal(bytes: &mut [u8], at: usize) {
    let sum = crc32c::crc32c_append(crc32c::crc32c(&bytes[..at]), &bytes[at + 4..]);
    bytes[at..at + 4].copy_from_slice(&sum.to_le_bytes());
}
