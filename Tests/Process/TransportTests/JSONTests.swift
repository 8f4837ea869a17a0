import Primitives
import Testing
import Transport

@Suite("JSON writer")
struct JSONTests {
    @Test("objects, arrays and values nest with commas where they belong")
    func nesting() {
        var json = JSONWriter()
        json.writeObject { json in
            json.member("a", 1)
            json.member("b", array: [1, 2]) { $0.value($1) }
            json.member("c") { inner in
                inner.member("d", true)
                inner.member("e", String?.none)
            }
            json.member("f", strings: [String]())
            json.member("g") { _ in }
            json.member("h", "i")
        }
        #expect(json.text == #"{"a":1,"b":[1,2],"c":{"d":true,"e":null},"f":[],"g":{},"h":"i"}"#)
    }

    @Test("what JSON forbids in strings is escaped, and nothing else")
    func escaping() {
        var json = JSONWriter()
        json.value("a\"b\\c\nd\u{1}e\u{7F}é\t\r")
        #expect(json.text == #""a\"b\\c\nd\u0001e\u007fé\t\r""#)
    }

    @Test("each character is escaped alike at every position of a text", arguments: [1, 7, 8, 9, 16, 21])
    func positions(length: Int) {
        func written(_ text: String) -> String {
            var json = JSONWriter()
            json.value(text)
            return String(json.text.unicodeScalars.dropFirst().dropLast())
        }
        for code in UInt8.min...UInt8.max {
            let character = String(Unicode.Scalar(code))
            let isEscaped = code < 0x20 || [0x22, 0x5C, 0x7F].contains(code)
            #expect((written(character) != character) == isEscaped)
            for position in 0..<length {
                let before = String(repeating: "a", count: position)
                let after = String(repeating: "~", count: length - position - 1)
                #expect(written(before + character + after) == before + written(character) + after)
            }
        }
    }

    @Test("the longest endpoints and a time are written whole")
    func endpointsAndTime() {
        var json = JSONWriter()
        json.writeObject { json in
            json.member("a", Endpoint(IPAddress(v4: .max), .max))
            json.member("b", Endpoint(IPAddress(high: .max, low: .max), .max))
            json.member("c", WallTime(milliseconds: 1_772_368_496_789))
        }
        #expect(
            json.text
                == #"{"a":"255.255.255.255:65535","b":"[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535","#
                + #""c":"2026-03-01T12:34:56.789Z"}"#)
    }

    @Test("numbers of every width are exact")
    func numbers() {
        var json = JSONWriter()
        json.writeArray([UInt64.max, 0]) { $0.value($1) }
        json.value(Int64.min)
        #expect(json.text == "[18446744073709551615,0],-9223372036854775808")
        for number: UInt64 in [0, 9, 10, 99, 100, 1 << 63, .max] {
            var json = JSONWriter()
            json.writeObject { $0.member("n", number) }
            #expect(json.text == #"{"n":\#(number)}"#)
        }
    }

    @Test("bytes are hexadecimal, however many")
    func hex() {
        var json = JSONWriter()
        json.writeObject { json in
            json.member("a", hex: [0, 0x9F])
            json.member("b", hex: nil)
            json.member("c", array: [[], [UInt8](repeating: 0xAB, count: 5_000)]) { $0.value(hex: $1) }
        }
        #expect(json.text == #"{"a":"009f","b":null,"c":["","\#(String(repeating: "ab", count: 5_000))"]}"#)
    }
}
