import SeededInput
import Testing

@testable import Primitives
@testable import ReplicatedState

@Suite("DUMP and RESTORE")
struct DumpTests {
    private let state = TestState()

    /// Dumps of each encoding by redis-server 7.0.15, each with a command on its value and the answer.
    private static let fixtures: [(name: String, payload: String, call: String, answer: String)] = [
        (
            "i8", "00c0f90a005e26d130d7a242ab",
            "get k", "$2 -7"
        ),
        (
            "stream",
            "130110000000000000000100000000000000013f3f000000180002010101010181610200010201000100010101"
                + "040103010101dfff028374776f04040100010201dfff020201816202030181630204010801ff02030001010200"
                + "03010167010181ffffffffffffffff0100000000000000010000000000000001b00817b1a2010000010103616e"
                + "6eb00817b1a201000001000000000000000100000000000000010a00e556aff584548717",
            "xreadgroup group g ann streams k 0", "*1 *2 $1 k *1 *2 $3 1-1 *2 $1 a $1 1"
        ),
        (
            "i16", "00c12c010a00954261f265825c10",
            "get k", "$3 300"
        ),
        (
            "i32", "00c290eefeff0a002875de7b13eb2800",
            "get k", "$6 -70000"
        ),
        (
            "i64", "000d313039393531313632373737360a00dcd5c1feb95f4c57",
            "get k", "$13 1099511627776"
        ),
        (
            "text", "000568656c6c6f0a006372df766534200a",
            "get k", "$5 hello"
        ),
        (
            "lzf", "00c31341980361626361e05f02007ae0ff00e01800017a7a0a00dd72974904bfb146",
            "strlen k", ":408"
        ),
        (
            "list",
            "12050240525200000011000101dfff023f0140017f01c08002d00002cfff02f1001003f1008003f1ff7f"
                + "03f2ffff7f04f200008004f4000000800000000009f4ffffff7fffffffff09f400000000000000400981"
                + "6102ff01c3093f016262e0320001626201c3094040016363e0330001636302090900000001008001ff01"
                + "c30c412c017878e0ff00e017000178780a00b729abdc2be3cc49",
            "lrange k 0 15",
            "*16 $1 1 $2 -1 $2 63 $2 64 $3 127 $3 128 $5 -4096 $4 4095 $4 4096 $6 -32768 $5 32767"
                + " $7 8388607 $8 -8388608 $10 2147483648 $11 -2147483649 $19 4611686018427387904"
        ),
        (
            "nodes",
            "1203020f0f00000004000001010102010301ff020f0f00000004000401050106010701ff020b0b000000"
                + "020008010901ff0a009e5dd02aa9ffd344",
            "lrange k 0 -1", "*10 $1 0 $1 1 $1 2 $1 3 $1 4 $1 5 $1 6 $1 7 $1 8 $1 9"
        ),
        (
            "ints16", "0b0e0200000003000000fdff010002000a00d1b78ed9bc07c27f",
            "object encoding k", "$6 intset"
        ),
        (
            "ints32", "0b14040000000300000090eefeff05000000701101000a00bfd8676e87ff269c",
            "smismember k 70000 -70000 5", "*3 :1 :1 :1"
        ),
        (
            "ints64", "0b180800000002000000ffffffffffffffff00000000000100000a00198b74b37c138b2a",
            "smismember k 1099511627776 -1", "*2 :1 :1"
        ),
        (
            "set", "02030162c00a01610a00d0e848cc6444f0c6",
            "smismember k a b 10 c", "*4 :1 :1 :1 :0"
        ),
        (
            "hashlp", "101d1d00000006008166020101816702847465787405816802f290eefe04ff0a004bc2d6c3cd233a64",
            "hmget k f g h", "*3 $1 1 $4 text $6 -70000"
        ),
        (
            "hash", "0402016701760166c0010a000f17ef8620890e1e",
            "hmget k f g", "*2 $1 1 $1 v"
        ),
        (
            "zlp", "111d1d0000000600816202842d322e3505816102010181630283696e6604ff0a009b1887c2526582cb",
            "zrange k 0 -1 withscores", "*6 $1 b $4 -2.5 $1 a $1 1 $1 c $3 inf"
        ),
        (
            "zsl", "05030163000000000000f07f0161000000000000f03f016200000000000004c00a00c72e14909bdf6c0b",
            "zrange k 0 -1 withscores", "*6 $1 b $4 -2.5 $1 a $1 1 $1 c $3 inf"
        ),
        // Dumps of Redis 4 to 6, put together by hand; Redis 7.0 reads them so.
        (
            "ziplist",
            "0a4077770000002d000000090000016103f102fd02fef903c02c0104f090eefe05d00000004006e00000"
                + "0000000100000a4046787878787878787878787878787878787878787878787878787878787878787878"
                + "78787878787878787878787878787878787878787878787878787878787878787878787878ff09001e5a"
                + "2ec9af15f29b",
            "lrange k 0 7", "*8 $1 a $1 0 $2 12 $2 -7 $3 300 $6 -70000 $10 1073741824 $13 1099511627776"
        ),
        (
            "hash ziplist",
            "0d191900000012000000040000016603f2020167030474657874ff09005091683cf80e8c3c",
            "hmget k f g", "*2 $1 1 $4 text"
        ),
        (
            "sorted ziplist",
            "0c191900000016000000040000016203042d322e3506016103f2ff0900192bf29c8e667f1e",
            "zrange k 0 -1 withscores", "*4 $1 b $4 -2.5 $1 a $1 1"
        ),
        (
            "quicklist of ziplists",
            "0e020f0f0000000c000000020000f202f3ff4118180100001101000002000041047a7a7a7a7a7a7a7a7a"
                + "7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a"
                + "7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a"
                + "7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a"
                + "7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a"
                + "7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a"
                + "7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7a7afe"
                + "07010000f4ff09005b7a5e49a1acee37",
            "lindex k -1", "$1 3"
        ),
    ]

    private static func bytes(_ hex: String) -> ByteString {
        let digits = Array(hex.utf8)
        func value(_ digit: UInt8) -> UInt8 { digit >= 97 ? digit - 87 : digit - 48 }
        return ByteString(
            stride(from: 0, to: digits.count, by: 2).map { value(digits[$0]) << 4 | value(digits[$0 + 1]) })
    }

    @Test("what Redis has dumped is restored, and so is what is dumped of that")
    func fixtures() {
        let client = state.open()
        for (name, payload, call, answer) in Self.fixtures {
            #expect(
                state.call(["restore", "k", "0", Self.bytes(payload), "replace"], client) == "+OK", "\(name)")
            #expect(state.call(call, client) == answer, "\(name)")
            let digest = state.digest
            guard let value = state.value("k") else { continue }
            let own = DumpPayload.encode(value)
            if value.kind == .string, name != "lzf" { #expect(own == Self.bytes(payload)) }
            #expect(state.call(["restore", "k", "0", own, "replace"], client) == "+OK")
            #expect(state.digest == digest, "\(name)")
        }
        #expect(state.call("dump none", client) == "$-1")
    }

    @Test("a flipped bit anywhere is found, and so is a later version")
    func damage() {
        let client = state.open()
        for (name, payload, _, _) in Self.fixtures {
            let whole = Self.bytes(payload).bytes
            for index in whole.indices {
                var bytes = whole
                bytes[index] ^= 1 << UInt8(index % 8)
                #expect(
                    state.call(["restore", "k", "0", ByteString(bytes)], client)
                        == "-ERR DUMP payload version or checksum are wrong", "\(name) \(index)")
            }
        }
        let none = [UInt8](repeating: 0, count: 8) + [11, 0]
        #expect(!DumpPayload.hasValidFooter(ByteString(Array(none[8...]) + [UInt8](repeating: 0, count: 8))))
        #expect(CRC64.checksum(Array("123456789".utf8)[...]) == 0xE9C6_D914_C4B8_D9CA)
    }

    @Test("a payload that was made to look intact is read without harm", arguments: 0..<UInt64(8))
    func fuzz(seed: UInt64) {
        var numbers = SeededNumbers(state: seed)
        let hash = SeededHash(k0: 1, k1: 2)
        var read = 0
        for round in 0..<4_000 {
            var bytes = Self.bytes(Self.fixtures[round % Self.fixtures.count].payload).bytes
            for _ in 0...numbers.below(3) {
                let position = numbers.below(bytes.count - DumpPayload.footerBytes)
                bytes[position] = numbers.below(2) == 0 ? UInt8(numbers.below(256)) : bytes[position] ^ 0x80
            }
            if numbers.below(8) == 0 { bytes.removeSubrange(1..<1 + numbers.below(bytes.count - 10)) }
            do throws(DumpPayload.MalformedPayload) {
                let value = try DumpPayload.decode(
                    ByteString(bytes), hash: hash, limits: KeyspaceSettings())
                _ = DumpPayload.encode(value)
                read += 1
            } catch {}
        }
        #expect(read > 0 && read < 4_000)
    }

    @Test("options and times are those of Redis")
    func options() {
        let client = state.open()
        let payload = Self.bytes(Self.fixtures[0].payload)
        #expect(state.call(["restore", "k", "5000", payload], client) == "+OK")
        #expect(state.call("pttl k", client) == ":5000")
        #expect(
            state.call(["restore", "k", "0", payload], client)
                == "-BUSYKEY Target key name already exists.")
        #expect(
            state.call(["restore", "k", "-1", payload, "replace"], client)
                == "-ERR Invalid TTL value, must be >= 0")
        #expect(state.call(["restore", "k", "1", payload, "replace", "absttl"], client) == "+OK")
        #expect(state.call("exists k", client) == ":0")
        #expect(state.call(["restore", "k", "0", payload, "idletime", "100"], client) == "+OK")
        #expect(state.call("object idletime k", client) == ":100")
        #expect(state.call(["restore", "k", "0", payload, "freq", "256"], client).contains("Invalid FREQ"))
        #expect(state.call(["restore", "k", "0", payload, "odd"], client) == "-ERR syntax error")
    }
}
