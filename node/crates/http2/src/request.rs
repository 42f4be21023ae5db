//! Requests: the frames HEADERS, CONTINUATION and DATA, and the receive windows.
//!
//! A request is one header block, any number of DATA frames, and optionally a block of trailers
//! (RFC 9113 §8.1). `streams` has the diagram of states.
//!
//! The order of the checks matters. A header block is decoded, and DATA is counted against the
//! window of the connection, before any check that only ends a stream: the client has changed its
//! dynamic table and its window, whatever becomes of the stream (RFC 9113 §4.3 and §6.9).

use crate::connection::Phase;
use crate::frame::{HEADER_BYTES, Header, U31_MAX, flag, number};
use crate::hpack::Summary;
use crate::reader::{Body, Continued, Head, Outcome, violation};
use crate::streams::{ReceiveWindow, Response, State};
use crate::{Block, Close, Code, Connection, Event, Limit, Stream};

/// The frames of one header block may be this many times the limit of the header list, so that a
/// list that is somewhat too large still gets a response. Beyond it the connection is closed: the
/// block cannot be skipped, because it changes the dynamic table.
pub const BLOCK_TO_LIST_RATIO_MAX: usize = 2;

impl Connection {
    /// Names and values of the last [`Event::Request`], until the next call of `receive` or `shrink`.
    ///
    /// Pseudo-headers come first, each at most once; any of them may be missing. Names are tokens in
    /// lower case, and values have no control characters except tabs.
    pub fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        self.decoder.fields()
    }

    /// Applies the rules of HTTP that grpc-go does not have to the last [`Event::Request`]: required
    /// pseudo-headers, no fields of a connection, `te`, and `content-length`, which the body must
    /// then match. It is for requests that are not gRPC. If it returns false, the request was
    /// malformed and the stream has ended.
    pub fn check_http(&mut self, stream: Stream) -> bool {
        if !self.is_open(stream) {
            return false;
        }
        let (mut method, mut scheme, mut path, mut authority): (&[u8], &[u8], &[u8], &[u8]) =
            Default::default();
        let mut length = None;
        let mut is_valid = true;
        for (name, value) in self.fields() {
            match name {
                b":method" => method = value,
                b":scheme" => scheme = value,
                b":path" => path = value,
                b":authority" => authority = value,
                // RFC 9113 §8.2.2: these fields describe a connection of HTTP/1.1. `:protocol`
                // belongs to an extension that the server does not announce (§8.3).
                b":protocol" | b"connection" | b"keep-alive" | b"proxy-connection"
                | b"transfer-encoding" | b"upgrade" => is_valid = false,
                // RFC 9113 §8.2.2 allows only `trailers`. Go's HTTP/2 server also accepts no value.
                b"te" => is_valid &= matches!(value, b"trailers" | b""),
                // As in Go's HTTP/2 server, the first one counts.
                b"content-length" if length.is_none() => {
                    length = str::from_utf8(value).ok().and_then(|text| text.parse().ok());
                    is_valid &= length.is_some();
                }
                _ => {}
            }
        }
        // RFC 9113 §8.3.1, and §8.5 for CONNECT. A missing field and an empty one are alike here.
        is_valid &= match method {
            b"" => false,
            b"CONNECT" => scheme.is_empty() && path.is_empty() && !authority.is_empty(),
            _ => !scheme.is_empty() && !path.is_empty(),
        };
        let state = &mut self.streams[stream];
        // RFC 9113 §8.1.1: DATA and trailers are compared with the length. As in Go's HTTP/2
        // server, a request that has ended with its headers is not.
        state.is_http = true;
        state.length_left = length;
        if !is_valid {
            // RFC 9113 §8.1.1: a malformed request is an error of its stream.
            self.reset(stream, Code::PROTOCOL_ERROR);
        }
        is_valid
    }

    /// Lets the client send `bytes` more on the stream, after the application has consumed as many of
    /// [`Event::Data`].
    pub fn release(&mut self, stream: Stream, bytes: usize) {
        if self.streams.get(stream).is_none() {
            return;
        }
        let state = &mut self.streams[stream];
        // Releasing more than was received would enlarge the window for good.
        let bytes = bytes.min(state.held_bytes);
        state.held_bytes -= bytes;
        // A complete request needs no credit, and one that has been answered gets none, which
        // limits the data that is discarded.
        if !state.has_request_ended
            && state.response != Response::Ended
            && let Some(increment) = state.window.release(bytes)
        {
            self.output.window_update(stream.id, increment);
        }
    }

    /// Lets the client send the next `bytes` that the application will consume without waiting for a
    /// round trip, even if they exceed the window of the stream. After them the window has its usual
    /// size again.
    pub fn expect(&mut self, stream: Stream, bytes: usize) {
        if !self.is_open(stream) || self.streams[stream].has_request_ended {
            return;
        }
        let state = &mut self.streams[stream];
        // The held bytes have arrived, and are the first of those that the application expects.
        let missing = bytes.saturating_sub(state.held_bytes);
        if let Some(increment) = state.window.open_for(missing) {
            self.output.window_update(stream.id, increment);
        }
    }

    pub(crate) fn on_headers(&mut self, header: Header, mut payload: &[u8]) -> Outcome {
        // RFC 9113 §4.2: a frame with a header block that is too short ends the connection.
        let too_short =
            Close::Violation(Code::FRAME_SIZE_ERROR, "HEADERS is too short for its flags");
        let mut head =
            Head { id: header.id, end: header.has(flag::END_STREAM), is_malformed: false };
        let mut padding = 0;
        if header.has(flag::PADDED) {
            padding = usize::from(*payload.split_off_first().ok_or(too_short)?);
        }
        if header.has(flag::PRIORITY) {
            // RFC 9113 §6.2: a dependency and a weight, which are deprecated. Go's HTTP/2 server
            // still rejects a stream that depends on itself.
            let parent = number(payload.split_off(..5).ok_or(too_short)?) & U31_MAX;
            head.is_malformed = self.config.strict && parent == header.id;
        }
        // RFC 9113 §6.2 ends the connection for too much padding. Go ends only the stream, and
        // decodes nothing of the frame.
        head.is_malformed |= padding > payload.len();
        let block = &payload[..payload.len().saturating_sub(padding)];
        if header.has(flag::END_HEADERS) {
            return self.on_block(head, block);
        }
        // A fragment may end within a field, so only the whole block is decoded (RFC 9113 §4.3).
        self.reader.continued =
            Some(Continued { head, block: block.to_vec(), frame_bytes: header.length });
        Ok(None)
    }

    pub(crate) fn on_continuation(&mut self, header: Header, payload: &[u8]) -> Outcome {
        // RFC 9113 §6.10. `Reader::check` has compared the stream with that of the block.
        let Some(mut continued) = self.reader.continued.take() else {
            return violation("CONTINUATION does not follow HEADERS");
        };
        // RFC 9113 §6.10 allows any number of frames, so the server needs its own limit (§10.5.1).
        continued.frame_bytes += HEADER_BYTES + payload.len();
        if continued.frame_bytes / BLOCK_TO_LIST_RATIO_MAX
            >= self.config.header_list_bytes_max as usize
        {
            return Err(Close::Limit(Limit::HeaderBlock));
        }
        continued.block.extend_from_slice(payload);
        if header.has(flag::END_HEADERS) {
            return self.on_block(continued.head, &continued.block);
        }
        self.reader.continued = Some(continued);
        Ok(None)
    }

    fn on_block(&mut self, head: Head, block: &[u8]) -> Outcome {
        let Head { id, end, .. } = head;
        let list_bytes_max = self.config.header_list_bytes_max as usize;
        // RFC 9113 §4.3: after a decoding error the two dynamic tables may differ, so no later
        // block could be trusted.
        let Some(summary) = self.decoder.decode(block, list_bytes_max) else {
            return Err(Close::Violation(
                Code::COMPRESSION_ERROR,
                "a header block is not valid HPACK",
            ));
        };
        // One byte of a block can stand for a long field, which the caller then reads.
        self.reader.work += summary.bytes.min(list_bytes_max);
        // RFC 9113 §5.1.1: a client's identifiers are odd and ascend. A stream that is rejected
        // below has used its identifier too, and has closed all idle ones below it.
        let is_new = id % 2 == 1 && id > self.last_id;
        if is_new {
            self.last_id = id;
        }
        // RFC 9113 §8.1.1. As in Go, this comes before the check of the identifier.
        if head.is_malformed || summary.is_malformed {
            return Ok(self.reset_id(id, Code::PROTOCOL_ERROR));
        }
        if !is_new {
            return match self.streams.find(id) {
                // RFC 9113 §8.1. grpc-go ends the connection instead, but gRPC requests have no
                // trailers.
                Some(stream) => Ok(self.on_trailers(stream, summary, end)),
                // RFC 9113 §5.1, "closed": valid trailers may have crossed the reset.
                None if self.resets.contains(&id) => Ok(if end && summary.pseudo == 0 {
                    None
                } else {
                    self.reset_id(id, Code::PROTOCOL_ERROR)
                }),
                // RFC 9113 §5.1.1: an unexpected identifier is a connection error.
                None => {
                    violation("HEADERS for a stream that is closed, or whose identifier is even")
                }
            };
        }
        // The stream is above the last one of the GOAWAY, so it must not be processed
        // (RFC 9113 §6.8).
        if self.phase == Phase::Draining {
            return Ok(self.reset_id(id, Code::REFUSED_STREAM));
        }
        // RFC 9113 §5.1.2: half-closed streams count too. Of the two codes that it allows,
        // REFUSED_STREAM lets the client retry (§8.7); it may not have read the limit yet.
        if self.streams.len() >= self.config.streams_max as usize {
            self.reach(Limit::Streams);
            return Ok(self.reset_id(id, Code::REFUSED_STREAM));
        }
        // From here on the request may have an effect, so every GOAWAY must cover it
        // (RFC 9113 §8.7).
        self.accepted_id = id;
        let window = ReceiveWindow::new(self.config.stream_window_bytes);
        let stream =
            self.streams.insert(State { id, has_request_ended: end, window, ..State::default() });
        // RFC 9113 §10.5.1, and as Go's HTTP/2 server; grpc-go resets the stream. The decoder has
        // dropped fields, so the caller must not see the request.
        if summary.bytes > list_bytes_max {
            self.reach(Limit::HeaderList);
            self.send_headers(stream, &Block::status(431), true);
            return Ok(None);
        }
        Ok(Some(Event::Request { stream, end }))
    }

    fn on_trailers(
        &mut self,
        stream: Stream,
        summary: Summary,
        end: bool,
    ) -> Option<Event<'static>> {
        let state = &mut self.streams[stream];
        // RFC 9113 §5.1, "half-closed (remote)".
        if state.has_request_ended {
            return self.reset_id(stream.id, Code::STREAM_CLOSED);
        }
        // RFC 9113 §8.1: trailers end the stream and have no pseudo-headers. §8.1.1: the body
        // before them has the announced length.
        if !end || summary.pseudo != 0 || state.length_left.is_some_and(|left| left > 0) {
            return self.reset_id(stream.id, Code::PROTOCOL_ERROR);
        }
        state.has_request_ended = true;
        if state.response == Response::Ended {
            self.remove(stream);
        }
        self.is_open(stream).then_some(Event::Data { stream, data: &[], end })
    }

    /// Accounts for a whole DATA frame, of which only the length of the padding has been read.
    pub(crate) fn on_data(&mut self, header: Header, prefix: &[u8]) -> Outcome {
        let padding = prefix.first().map_or(0, |bytes| usize::from(*bytes));
        // RFC 9113 §6.1: padding that leaves no room for its own length is a connection error.
        let Some(length) =
            header.length.checked_sub(padding + usize::from(header.has(flag::PADDED)))
        else {
            return violation("the padding of DATA is longer than the frame");
        };
        // The payload is discarded on every path that does not reach the caller.
        self.reader.skipped_bytes = length + padding;
        // RFC 9113 §6.9: the frame counts also if its stream is closed or in error, and with its
        // padding (§6.1).
        //
        // As in grpc-go, the window of the connection opens when data arrives. If it waited for the
        // application, streams that are blocked would keep all others from sending. Three quarters
        // of it are therefore always open, which is more than a frame, so it needs no check.
        self.window.open_bytes -= header.length as i64;
        if let Some(increment) = self.window.release(header.length) {
            self.output.window_update(0, increment);
        }
        let Some(stream) = self.streams.find(header.id) else {
            self.check_not_idle(header.id)?;
            // RFC 9113 §6.1 requires STREAM_CLOSED, unless the frame has crossed a reset by the
            // server (§5.1, "closed"). grpc-go ignores the frame in both cases.
            if self.config.strict && !self.resets.contains(&header.id) {
                self.reset_id(header.id, Code::STREAM_CLOSED);
            }
            return Ok(None);
        };
        let end = header.has(flag::END_STREAM);
        let state = &mut self.streams[stream];
        state.window.open_bytes -= header.length as i64;
        state.held_bytes += header.length;
        // RFC 9113 §5.1, "half-closed (remote)".
        if state.has_request_ended {
            return Ok(self.reset_id(stream.id, Code::STREAM_CLOSED));
        }
        // RFC 9113 §6.9.1. This check limits what the caller has to hold for one stream.
        if state.window.open_bytes < 0 {
            return Ok(self.reset_id(stream.id, Code::FLOW_CONTROL_ERROR));
        }
        // RFC 9113 §8.1.1: the data, without padding, adds up to `content-length`.
        if let Some(left) = &mut state.length_left {
            match left.checked_sub(length as u64) {
                Some(rest) if rest == 0 || !end => *left = rest,
                _ => return Ok(self.reset_id(stream.id, Code::PROTOCOL_ERROR)),
            }
        }
        state.has_request_ended = end;
        let response = state.response;
        let passed_on = if response == Response::Open { length } else { 0 };
        // The caller releases only what it receives, so padding and discarded data are released
        // here.
        self.release(stream, header.length - passed_on);
        match response {
            Response::Open if length > 0 => {
                self.reader.body = Some(Body { stream, bytes: length, end });
                self.reader.skipped_bytes = padding;
            }
            Response::Open if end => {
                return Ok(Some(Event::Data { stream, data: &[], end }));
            }
            // An empty frame is no event. In `Ending`, the stream stays until its queue has been
            // sent.
            Response::Open | Response::Ending => {}
            // RFC 9113 §5.1, "half-closed (local)": both sides have ended.
            Response::Ended if end => _ = self.remove(stream),
            Response::Ended => self.stop_request(stream),
        }
        Ok(None)
    }
}
