// Reads HTTP/1 requests, and the chunked bodies of responses, with SwiftNIO's parser, llhttp.
//
// NIOHTTP1's `HTTPDecoder` wraps the same parser, but doesn't suit a transparent proxy: it replaces header bytes that aren't
// UTF-8, drops reason phrases, can't pause between pipelined requests, and doesn't report where a message ends.

import CNIOLLHTTP
import Primitives
import Workloads

final class HTTP1Reader {
    enum ParseMode {
        case requests
        /// Requests that are forwarded unchanged, so only their boundaries are found. Headers and bodies aren't collected.
        case requestBoundaries
        /// The chunked bodies of responses, parsed on behalf of `HTTP1ResponseReader`.
        case chunkedBodies
    }

    enum Event {
        /// All input has been consumed, and more is needed.
        case needsInput
        case head
        case end
        case malformed
        case oversized
    }

    /// A header or trailer, as ranges of `fieldBytes`.
    struct Field {
        let name: Range<Int>
        let value: Range<Int>
    }

    // The request target. The properties below are filled only for requests, because responses are forwarded unchanged.
    private(set) var target: [UInt8] = []
    /// The headers after `.head`, and the trailers after `.end`.
    private(set) var fields: [Field] = []
    private(set) var fieldBytes: [UInt8] = []
    /// The parts of the last input that belong to the body.
    private(set) var body: [UnsafeRawBufferPointer] = []
    /// Whether a message has started, and its head is incomplete.
    private(set) var isInHead: Bool = false

    /// The request method, or an empty string until it has fully arrived.
    private(set) var method: String = ""
    /// A description of the syntax error after a `.malformed` event.
    private(set) var problem: String = ""
    private(set) var isTargetComplete: Bool = true

    private var methodBytes: [UInt8] = []
    private let kind: ParseMode
    private let parser: UnsafeMutablePointer<llhttp_t> = .allocate(capacity: 1)
    private var event: Event = .needsInput
    private var nameEnd: Int = 0
    /// How many more bytes the head may contain, or nil once the head is complete.
    private var headRoom: Int?

    init(_ kind: ParseMode) {
        self.kind = kind
        resetForNextMessage()
    }

    deinit { parser.deallocate() }

    // MARK: The current message

    var isHTTP1: Bool { parser.pointee.http_major == 1 }
    var isHTTP11: Bool { isHTTP1 && parser.pointee.http_minor == 1 }
    var isChunked: Bool { UInt32(parser.pointee.flags) & F_CHUNKED.rawValue != 0 }
    /// The message's Content-Length. Valid only immediately after the `.head` event.
    var contentLength: UInt64 { parser.pointee.content_length }
    var keepsAlive: Bool { c_nio_llhttp_should_keep_alive(parser) != 0 }

    // MARK: Reading

    /// Consumes input up to the next event. After `.head`, call this again even without new input. Errors are permanent.
    func read(_ input: inout UnsafeRawBufferPointer) -> Event {
        switch event {
        case .malformed, .oversized: return event
        case .end: resetForNextMessage()
        case .head:
            removeFields()
            c_nio_llhttp_resume(parser)
        case .needsInput: break
        }
        event = .needsInput
        if !body.isEmpty { body.removeAll(keepingCapacity: body.capacity <= 16) }
        if kind != .chunkedBodies, method.isEmpty, !readMethod(&input) { return event }
        // llhttp rejects bytes above 127 in a target, but curl sends them and servers accept them. So give llhttp a letter in
        // place of each such byte. The search stops at each line feed, so that it doesn't scan the body.
        while !isTargetComplete, let index = input.firstIndex(where: { $0 >= 0x80 || $0 == 0x0A }) {
            let endsLine: Bool = input[index] == 0x0A
            parse(&input, atMost: endsLine ? index + 1 : index)
            guard event == .needsInput else { return event }
            if endsLine { continue }
            guard !isTargetComplete, !target.isEmpty else { break }
            withUnsafeBytes(of: UInt8(ascii: "x")) {
                var letter: UnsafeRawBufferPointer = $0
                parse(&letter)
            }
            // llhttp may report that the request target has ended only when it sees the next byte. In that case, the byte that
            // was replaced by `x` came after the target.
            if isTargetComplete { fail("the request line has a byte above 127 after its target") }
            guard event == .needsInput else { return event }
            target[target.count - 1] = input[0]
            input = UnsafeRawBufferPointer(rebasing: input[1...])
        }
        parse(&input)
        return event
    }

    /// Parses the request method, and passes GET to llhttp instead. llhttp accepts only a fixed list of methods, and the method
    /// doesn't affect a request's framing.
    ///
    /// - Returns: whether the method is complete.
    private func readMethod(_ input: inout UnsafeRawBufferPointer) -> Bool {
        var index: Int = 0
        while methodBytes.isEmpty, index < input.count, input[index] == 0x0D || input[index] == 0x0A {
            index += 1
        }
        while index < input.count, RequestMethod.isMethodCharacter(input[index]),
            methodBytes.count <= RequestMethod.bytesMaximum
        {
            methodBytes.append(input[index])
            index += 1
        }
        input = UnsafeRawBufferPointer(rebasing: input[index...])
        isInHead = !methodBytes.isEmpty
        headRoom? -= index
        guard headRoom ?? 0 > 0 else {
            event = .oversized
            return false
        }
        guard let next = input.first else { return false }
        let name = String(decoding: methodBytes, as: UTF8.self)
        guard next == UInt8(ascii: " "), RequestMethod.isValid(name) else {
            fail(
                methodBytes.isEmpty && next == 0x16
                    ? "it starts with a TLS handshake, but this port accepts HTTP without TLS"
                    : "its method is CONNECT, or isn't a word in capital letters")
            return false
        }
        method = name
        feedSyntheticInput("GET")
        return true
    }

    /// Feeds llhttp synthetic text that isn't part of the input.
    private func feedSyntheticInput(_ text: StaticString) {
        _ = c_nio_llhttp_execute_swift(parser, text.utf8Start, text.utf8CodeUnitCount)
    }

    private func fail(_ reason: String) { (event, problem) = (.malformed, reason) }

    private func parse(_ input: inout UnsafeRawBufferPointer, atMost limit: Int = .max) {
        // llhttp needs a valid address even for empty input.
        let start: UnsafeRawPointer = input.baseAddress ?? UnsafeRawPointer(parser)
        var count: Int = min(input.count, limit, headRoom ?? .max)
        switch c_nio_llhttp_execute_swift(parser, start, count) {
        case HPE_OK:
            headRoom? -= count
            if headRoom == 0 { event = .oversized }
        case HPE_PAUSED: count = UnsafeRawPointer(c_nio_llhttp_get_error_pos(parser)) - start
        default:
            guard event != .oversized else { break }
            fail(c_nio_llhttp_get_error_reason(parser).map { String(cString: $0) } ?? "a syntax error")
        }
        input = UnsafeRawBufferPointer(start: start + count, count: input.count - count)
    }

    /// Resets the parser for the next message. A fresh parser keeps no upgrade or keep-alive state, so that this reader's owner
    /// alone makes those decisions.
    private func resetForNextMessage() {
        switch kind {
        case .requests, .requestBoundaries:
            c_nio_llhttp_init(
                parser, HTTP_REQUEST, kind == .requests ? Self.requestSettings : Self.boundarySettings)
            headRoom = Limits.requestHeadBytesMaximum
            (isTargetComplete, method) = (false, "")
            methodBytes.removeAll(keepingCapacity: true)
            target.removeAll(keepingCapacity: target.capacity <= 4_096)
            removeFields()
        case .chunkedBodies:
            c_nio_llhttp_init(parser, HTTP_RESPONSE, Self.bodySettings)
            // Accept these syntax errors, because clients tolerate them and programs that produce them must keep working.
            c_nio_llhttp_set_lenient_headers(parser, 1)
            c_nio_llhttp_set_lenient_optional_cr_before_lf(parser, 1)
            c_nio_llhttp_set_lenient_spaces_after_chunk_size(parser, 1)
        }
        parser.pointee.data = Unmanaged.passUnretained(self).toOpaque()
        if kind == .chunkedBodies {
            feedSyntheticInput("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        }
    }

    private func removeFields() {
        guard !fields.isEmpty else { return }
        fields.removeAll(keepingCapacity: true)
        fieldBytes.removeAll(keepingCapacity: fieldBytes.capacity <= 4_096)
    }

    // MARK: Callbacks

    private static func owningReader(_ parser: UnsafeMutablePointer<llhttp_t>?) -> HTTP1Reader {
        Unmanaged<HTTP1Reader>.fromOpaque(parser!.pointee.data).takeUnretainedValue()
    }

    private func pauseParser(reporting event: Event) -> Int32 {
        self.event = event
        isInHead = false
        headRoom = nil
        return Int32(HPE_PAUSED.rawValue)
    }

    private func appendToField(_ bytes: UnsafeRawBufferPointer) -> Int32 {
        guard fields.count < Limits.requestFieldsMaximum,
            fieldBytes.count + bytes.count <= Limits.requestHeadBytesMaximum
        else {
            event = .oversized
            return -1
        }
        fieldBytes.append(contentsOf: bytes)
        return 0
    }

    private func endField() {
        fields.append(
            Field(name: (fields.last?.value.upperBound ?? 0)..<nameEnd, value: nameEnd..<fieldBytes.count))
    }

    // `nonisolated(unsafe)` is safe here, because the settings are never modified after creation.
    private nonisolated(unsafe) static let requestSettings: UnsafePointer<llhttp_settings_t> =
        makeParserSettings(
            .requests)
    private nonisolated(unsafe) static let boundarySettings: UnsafePointer<llhttp_settings_t> =
        makeParserSettings(
            .requestBoundaries)
    private nonisolated(unsafe) static let bodySettings: UnsafePointer<llhttp_settings_t> =
        makeParserSettings(
            .chunkedBodies)

    private static func makeParserSettings(_ kind: ParseMode) -> UnsafePointer<llhttp_settings_t> {
        let settings: UnsafeMutablePointer<llhttp_settings_t> = .allocate(capacity: 1)
        c_nio_llhttp_settings_init(settings)
        settings.pointee.on_message_complete = { HTTP1Reader.owningReader($0).pauseParser(reporting: .end) }
        guard kind != .chunkedBodies else { return UnsafePointer(settings) }
        settings.pointee.on_headers_complete = { HTTP1Reader.owningReader($0).pauseParser(reporting: .head) }
        // Reject the protocols RTSP and ICE, which llhttp also accepts.
        settings.pointee.on_protocol = {
            UnsafeRawBufferPointer(start: $1, count: $2).allSatisfy {
                $0 == UInt8(ascii: "H") || $0 == UInt8(ascii: "T") || $0 == UInt8(ascii: "P")
            } ? 0 : -1
        }
        settings.pointee.on_url = {
            HTTP1Reader.owningReader($0).target.append(
                contentsOf: UnsafeRawBufferPointer(start: $1, count: $2))
            return 0
        }
        settings.pointee.on_url_complete = {
            HTTP1Reader.owningReader($0).isTargetComplete = true
            return 0
        }
        guard kind == .requests else { return UnsafePointer(settings) }
        settings.pointee.on_header_field = {
            HTTP1Reader.owningReader($0).appendToField(UnsafeRawBufferPointer(start: $1, count: $2))
        }
        settings.pointee.on_header_value = settings.pointee.on_header_field
        settings.pointee.on_header_field_complete = {
            HTTP1Reader.owningReader($0).nameEnd = HTTP1Reader.owningReader($0).fieldBytes.count
            return 0
        }
        settings.pointee.on_header_value_complete = {
            HTTP1Reader.owningReader($0).endField()
            return 0
        }
        settings.pointee.on_body = {
            HTTP1Reader.owningReader($0).body.append(UnsafeRawBufferPointer(start: $1, count: $2))
            return 0
        }
        return UnsafePointer(settings)
    }
}

extension Limits {
    /// The maximum size of a request's line and headers, and separately of its trailers.
    static let requestHeadBytesMaximum: Int = 64 << 10
    static let requestFieldsMaximum: Int = 256
    static let responseHeadBytesMaximum: Int = 1 << 20
}
