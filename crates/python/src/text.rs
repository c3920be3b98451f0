//! Conversions between bytes and Python's `str` and `bytes`.

use bytes::Bytes;
use pyo3::{
    exceptions::{PyTypeError, PyValueError},
    prelude::*,
    pybacked::PyBackedBytes,
    sync::PyOnceLock,
    types::{IntoPyDict as _, PyByteArray, PyBytes, PyInt, PyString},
};
use quorate_core::Name;

/// The codec for `str`. As in file names, bytes that are not UTF-8 are escaped and round-trip
/// unchanged.
const ENCODING: &std::ffi::CStr = c"utf-8";
const ERRORS: &std::ffi::CStr = c"surrogateescape";

/// An argument passed as `str` or `bytes`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Text(pub(crate) Bytes);

impl<'a, 'py> FromPyObject<'a, 'py> for Text {
    type Error = PyErr;

    fn extract(given: Borrowed<'a, 'py, PyAny>) -> PyResult<Self> {
        if let Ok(text) = given.cast::<PyString>() {
            if let Ok(text) = text.to_str() {
                return Ok(Self(Bytes::copy_from_slice(text.as_bytes())));
            }
            let encoded = text.call_method1("encode", ("utf-8", "surrogateescape"))?;
            return Ok(Self(Bytes::copy_from_slice(encoded.cast::<PyBytes>()?.as_bytes())));
        }
        // Also accepts a `bytearray`.
        if let Ok(bytes) = given.extract::<PyBackedBytes>() {
            return Ok(Self(Bytes::copy_from_slice(&bytes)));
        }
        let kind = given.get_type().name()?.to_string();
        Err(PyTypeError::new_err(format!("expected str or bytes, not {kind}")))
    }
}

/// A message payload: `str` and `bytes` unchanged, anything else encoded as JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Data(pub(crate) Bytes);

impl<'a, 'py> FromPyObject<'a, 'py> for Data {
    type Error = PyErr;

    fn extract(given: Borrowed<'a, 'py, PyAny>) -> PyResult<Self> {
        // Fast path for counters, the most common state. Excludes subclasses, since `True` is an
        // `int`.
        if let Some(Ok(number)) = given.cast_exact::<PyInt>().ok().map(|it| it.extract::<i64>()) {
            return Ok(Self(number.to_string().into()));
        }
        let is_text = given.is_instance_of::<PyString>()
            || given.is_instance_of::<PyBytes>()
            || given.is_instance_of::<PyByteArray>();
        if is_text && let Ok(Text(bytes)) = given.extract() {
            return Ok(Self(bytes));
        }
        // `json.dumps` with an option would create an encoder for every call.
        static ENCODE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        let py = given.py();
        let encode = ENCODE.get_or_try_init(py, || {
            let strictly = [("allow_nan", false)].into_py_dict(py)?;
            let encoder = py.import("json")?.call_method("JSONEncoder", (), Some(&strictly))?;
            encoder.getattr("encode").map(Bound::unbind)
        })?;
        Ok(Self(encode.bind(py).call1((given,))?.extract::<Text>()?.0))
    }
}

/// Decodes bytes as a `str`, escaping those that are not UTF-8.
pub(crate) fn to_str<'py>(py: Python<'py>, bytes: &[u8]) -> PyResult<Bound<'py, PyString>> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(PyString::new(py, text)),
        Err(_) => {
            let bytes = PyBytes::new(py, bytes);
            PyString::from_encoded_object(&bytes, Some(ENCODING), Some(ERRORS))
        }
    }
}

/// Parses the name of a network, a process or a worker.
pub(crate) fn name(text: &str) -> PyResult<Name> {
    Name::new(text).map_err(|error| PyValueError::new_err(error.to_string()))
}
