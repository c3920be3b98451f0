//! Lists and views in pages. The server of change streams is this crate's `watch`.

pub(crate) mod lists;
