//! Gives arbitrary bytes to the parsers of the HTTP API: those of parameters, of headers and of submissions in JSON. The input is a line
//! with the target of a request, lines of `name:value`, an empty line, and a body.

/// The entry point of this fuzz target.
pub fn http(data: &[u8]) {
    raftlog_http_api::fuzzing::request(data);
}
