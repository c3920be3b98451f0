//! Measures JSON text without parsing it. Invalid text gets some measure too: its parser refuses it later.

/// What a list or an object allocates at first, or what it takes as a message if it is empty.
const CONTAINER_BYTES: usize = 128;
/// The B-tree node that an object allocates for its first member.
const NODE_BYTES: usize = 640;
/// A value or a name in a container that may be half empty.
const SLOT_BYTES: usize = 64;
/// No message has more fields, so the further members of an object are map entries.
const FIELDS_MAX: u8 = 32;
/// The parser refuses deeper nesting.
const DEPTH_MAX: usize = 128;

/// A scan of JSON text that arrives in pieces.
pub(super) struct JsonScan {
    place: Place,
    depth: usize,
    /// The number of commas so far in each open container, up to `FIELDS_MAX`.
    commas: [u8; DEPTH_MAX],
    items: usize,
    tree_bytes: usize,
}

#[derive(Clone, Copy)]
enum Place {
    Structure,
    String,
    AfterBackslash,
}

impl Default for JsonScan {
    fn default() -> Self {
        Self { place: Place::Structure, depth: 0, commas: [0; DEPTH_MAX], items: 0, tree_bytes: 0 }
    }
}

impl JsonScan {
    /// Scans the next piece.
    pub(super) fn feed(&mut self, piece: &[u8]) {
        self.tree_bytes += piece.len();
        for &byte in piece {
            match (self.place, byte) {
                (Place::String, b'"') => self.place = Place::Structure,
                (Place::String, b'\\') => self.place = Place::AfterBackslash,
                (Place::AfterBackslash, _) | (Place::Structure, b'"') => self.place = Place::String,
                (Place::Structure, b'{' | b'[') => {
                    self.depth += 1;
                    *self.commas() = 0;
                    self.tree_bytes += CONTAINER_BYTES;
                }
                (Place::Structure, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
                (Place::Structure, b':') => {
                    self.tree_bytes += if *self.commas() == 0 { NODE_BYTES } else { SLOT_BYTES };
                }
                (Place::Structure, b',') => {
                    self.tree_bytes += SLOT_BYTES;
                    if *self.commas() < FIELDS_MAX {
                        *self.commas() += 1;
                    } else {
                        self.items += 1;
                    }
                }
                (Place::Structure | Place::String, _) => {}
            }
        }
    }

    /// Returns a lower bound of the number of list items and map entries.
    pub(super) fn items(&self) -> usize {
        self.items
    }

    /// Estimates the memory of the text as a `serde_json::Value`.
    pub(super) fn tree_bytes(&self) -> usize {
        self.tree_bytes
    }

    fn commas(&mut self) -> &mut u8 {
        &mut self.commas[self.depth % DEPTH_MAX]
    }
}
