import Identity
import Primitives
import Testing
import Workloads

@Suite struct HostsFileTests {
    private static let content: [UInt8] = Array(
        """
        # 10.0.0.9 comment.test
        0.0.0.0 blocked.test
        10.0.0.1\tPrinter.test printer # office.test\r
        10.0.0.1 second.test
        10.0.0.2
        10.0.0.3 no..name
        fd00:0::7 six.test
        """.utf8)

    @Test("names match in any case, and not in comments")
    func names() {
        let file = HostsFile(Self.content)
        for name in ["printer.test", "printer", "second.test", "blocked.test"] {
            #expect(file.contains(name), "\(name)")
        }
        for name in ["comment.test", "office.test", "10.0.0.1", "print"] {
            #expect(!file.contains(name), "\(name)")
        }
    }

    @Test(
        "an address has the first name of its first line",
        arguments: [
            ("10.0.0.1", "Printer.test"), ("fd00::7", "six.test"), ("10.0.0.2", nil), ("10.0.0.3", nil),
            ("10.0.0.9", nil),
        ]
            as [(String, String?)])
    func reverse(address: String, name: String?) throws {
        #expect(HostsFile(Self.content).name(of: try #require(IPAddress(literal: address))) == name)
    }

    @Test("a damaged file gives a valid name or none")
    func mutations() {
        for index in Self.content.indices {
            for value in [0, 9, 10, 35, 46, 58, 255] as [UInt8] {
                var bytes: [UInt8] = Self.content
                bytes[index] = value
                let file = HostsFile(bytes)
                guard let name = file.name(of: IPAddress(v4: 0x0A00_0001)) else { continue }
                #expect(NetworkAddressSyntax.isHostName(name) && file.contains(name.lowercased()))
            }
        }
    }
}
