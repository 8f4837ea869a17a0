import Primitives
import Testing

@Suite("CBOR fields")
struct CBORFieldsTests {
    private func fields(_ items: CBOR...) throws -> CBORFields {
        try CBORFields(array: .array(items), of: "row")
    }

    /// The name in the error; nil where the field is accepted.
    private func refusal(_ read: () throws -> Any) -> String? {
        do { _ = try read() } catch CBORError.unexpected(let name) { return name } catch { return "\(error)" }
        return nil
    }

    @Test("an error names the field, or else the structure")
    func names() throws {
        let row = try fields(.text("a"))
        #expect(refusal { try row.unsigned(0, "size") } == "size")
        #expect(refusal { try row.text(1) } == "row")
        #expect(refusal { try row.text(.max) } == "row")
        #expect(refusal { try row.text(0) { Int($0) } } == "row")
    }

    @Test("an array and a map never stand for each other")
    func shapes() {
        #expect(refusal { try CBORFields(array: .map([]), of: "row") } == "row")
        #expect(refusal { try CBORFields(.array([]), of: "row") } == "row")
    }

    @Test("a message's fields follow its kind")
    func messages() throws {
        let (kind, fields) = try CBORFields.decodeMessage(.array([.unsigned(7), .text("a")]))
        #expect(kind == 7 && fields.elements == [.text("a")])
        #expect(refusal { try CBORFields.decodeMessage(.array([])) } == "message")
    }

    @Test("each limit holds at its value and one past it", arguments: [0, 1])
    func limits(excess: Int) throws {
        let past = UInt64(excess)
        let bytes = [UInt8](repeating: 97, count: 2 + excess)
        let list = CBOR.byteStrings(bytes.map { [$0] })
        let map = CBOR.map(bytes.indices.map { CBOR.Pair(.text("\($0)"), .bool(true)) })
        let refusals: [String?] = [
            refusal { try CBORFields(array: list, of: "row", count: 2) },
            refusal { try CBORFields(array: .array([]), of: "row", atLeast: excess) },
            refusal { try CBORFields.decodeMessage([0x81, 1], of: "row", maximum: 2 - excess) },
            refusal { try fields(.unsigned(5 + past)).unsigned(0, in: 1...5) },
            refusal { try fields(.unsigned(4 + past)).unsigned(0, below: 5) },
            refusal { try fields(.unsigned(0xFFFF_FFFF + past)).int32FromBitPattern(0) },
            refusal { try fields(.unsigned(65_535 + past)).port(0) },
            refusal { try fields(.unsigned(1 - past)).port(0) },
            refusal { try fields(.unsigned(WallTime.millisecondsMaximum + past)).wallTime(0) },
            refusal { try fields(.unsigned(1_000 + past)).duration(0, maximum: .seconds(1)) },
            refusal { try fields(.text("é")).text(0, maximum: 2 - excess) },
            refusal { try fields(.bytes(bytes)).bytes(0, maximum: 2) },
            refusal { try fields(list).byteStrings(0, count: 2) },
            refusal { try fields(.byteStrings([bytes])).byteStrings(0, bytes: 2) },
            refusal { try fields(map).textKeyedMap(0, atMost: 2, as: \.asBool) },
        ]
        #expect(refusals == refusals.map { _ in excess == 0 ? nil : "row" })
    }

    @Test("an optional field may be missing, and only a lenient reader ignores a wrong one")
    func optionals() throws {
        let row = try fields(.null, .array([.text("a"), .null]))
        #expect(try row.optionalArray(2) == [])
        #expect(refusal { try row.optionalArray(0) } == "row")
        #expect(refusal { try row.texts(1) } == "row")
        #expect(row.arrayElementsSkippingInvalid(1, as: \.asText) == ["a"])
        #expect(!row.isTrue(0) && !row.isTrue(2))
    }
}
