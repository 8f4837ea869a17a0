import Testing

/// Flags, addresses and interrupted calls are easy to get wrong, so one directory deals with them for all modules.
@Suite("Socket calls")
struct SocketCallTests {
    private static let home = "Sources/Base/SystemIO/Sockets/"

    /// Methods and cases have these names, too. They follow a dot or a keyword, or label their first argument.
    private static func callsC(_ function: String, in line: String) -> Bool {
        line.ranges(of: function + "(").contains { range in
            let before = line[..<range.lowerBound]
            if before.hasSuffix("Glibc.") { return true }
            let hasLabel = line[range.upperBound...].drop(while: \.isLetter).first == ":"
            return !hasLabel && ![".", "_", "func ", "case "].contains { before.hasSuffix($0) }
        }
    }

    @Test(
        "only SystemIO makes, tunes, resolves and polls sockets",
        arguments: [
            "socket", "socketpair", "poll", "ppoll", "setsockopt", "getsockopt", "getsockname", "getpeername",
            "getaddrinfo", "sendto", "recvfrom", "mesh_accept_peer", "mesh_peer_credentials",
        ])
    func rawCalls(function: String) {
        for file in SourceTree.sources where !file.path.hasPrefix(SocketCallTests.home) {
            for line in file.code.lines(holding: function) {
                #expect(
                    !SocketCallTests.callsC(function, in: file.code.lines[line - 1]),
                    "\(file.path):\(line): use Socket, Poll or ResolvedAddress of SystemIO in place of `\(function)`"
                )
            }
        }
    }

    @Test("a call of the C library is told from a method of the same name")
    func recognition() {
        for line in [
            "socket(family, type, 0)", "let socket = Glibc.socket(", "checked(socket(AF_UNIX, type, 0))",
        ] {
            #expect(SocketCallTests.callsC("socket", in: line), "\(line)")
        }
        for line in [
            "func socket(_ line: Line)", "case socket(StreamID)", ".socket(id)", "socket(for: asker)",
        ] {
            #expect(!SocketCallTests.callsC("socket", in: line), "\(line)")
        }
    }
}
