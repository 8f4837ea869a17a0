// A node of the DHT behind a real socket, for tests with the programs of others:
//
//   RendezvousProbe OWN:PORT serve ENTRY:PORT…                     answers others, until it is ended
//   RendezvousProbe OWN:PORT search KEY ANNOUNCED ENTRY:PORT…      looks once; ANNOUNCED is a port, or 0 to look only
//
// It says what it finds, a line each.

import Glibc
import Primitives
import Rendezvous

func place(_ text: String) -> DHTEndpoint {
    let parts = text.split(separator: ":")
    var address = in_addr()
    guard parts.count == 2, let port = UInt16(parts[1]), inet_pton(AF_INET, String(parts[0]), &address) == 1,
        let endpoint = DHTEndpoint(
            compact: withUnsafeBytes(of: address.s_addr) { Array($0) } + [
                UInt8(port >> 8), UInt8(port & 255),
            ])
    else { fail("\(text) isn't an IPv4 address and port") }
    return endpoint
}

func fail(_ text: String) -> Never {
    say(text, to: STDERR_FILENO)
    exit(64)
}

func say(_ text: String, to descriptor: Int32 = STDOUT_FILENO) {
    let line = Array("\(text)\n".utf8)
    _ = write(descriptor, line, line.count)
}

func now() -> MonotonicTime {
    var time = timespec()
    clock_gettime(CLOCK_MONOTONIC, &time)
    return MonotonicTime(nanoseconds: UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec))
}

func socketAddress(_ endpoint: DHTEndpoint) -> sockaddr_in {
    var address = sockaddr_in()
    address.sin_family = sa_family_t(AF_INET)
    withUnsafeMutableBytes(of: &address.sin_addr) { $0.copyBytes(from: endpoint.compact.prefix(4)) }
    address.sin_port = endpoint.port.bigEndian
    return address
}

func withAddress<Result>(_ address: inout sockaddr_in, _ body: (UnsafeMutablePointer<sockaddr>) -> Result)
    -> Result
{
    withUnsafeMutablePointer(to: &address) { $0.withMemoryRebound(to: sockaddr.self, capacity: 1, body) }
}

let words = CommandLine.arguments
guard words.count > 3, words[2] == "serve" || words.count > 5 else { fail("see the top of main.swift") }
let size = socklen_t(MemoryLayout<sockaddr_in>.size)
let own = place(words[1])
let udp = socket(AF_INET, Int32(SOCK_DGRAM.rawValue), 0)
var bound = socketAddress(own)
guard withAddress(&bound, { bind(udp, $0, size) }) == 0 else { fail("\(words[1]) can't be bound") }

var numbers = SystemRandomNumberGenerator()
let serves = words[2] == "serve"
var node = DHTNode(DHTKey(at: own, using: &numbers), serves: serves, using: &numbers)

func perform(_ effects: [DHTNode.DHTEffect]) {
    for effect in effects {
        switch effect {
        case .send(let datagram, let endpoint):
            var address = socketAddress(endpoint)
            _ = withAddress(&address) { sendto(udp, datagram, datagram.count, 0, $0, size) }
        case .found(let endpoints, _):
            for endpoint in endpoints {
                let bytes = endpoint.compact
                say("found \(bytes[0]).\(bytes[1]).\(bytes[2]).\(bytes[3]):\(endpoint.port)")
            }
        case .ended(_, let outcome):
            say("ended asked=\(outcome.asked) answered=\(outcome.answered) kept=\(outcome.kept)")
            if !serves { exit(0) }
        }
    }
}

node.setBootstrapNodes(at: words.dropFirst(serves ? 3 : 5).map(place))
if serves {
    perform(node.joinDHT(at: now(), using: &numbers))
} else {
    let digits = Array(words[3])
    let bytes = stride(from: 0, to: digits.count - 1, by: 2).compactMap {
        UInt8(String(digits[$0...$0 + 1]), radix: 16)
    }
    guard let key = DHTKey(bytes), let port = UInt16(words[4]) else {
        fail("a key has 40 hexadecimal digits")
    }
    perform(node.startSearch(key, announcing: port == 0 ? nil : port, at: now(), using: &numbers))
}
while true {
    let wait = node.nextDeadline.map { Int32(clamping: ($0 - now()).milliseconds + 1) } ?? -1
    var waited = pollfd(fd: udp, events: Int16(POLLIN), revents: 0)
    if poll(&waited, 1, wait) > 0 {
        var buffer = [UInt8](repeating: 0, count: DHTLimits.datagramBytesMaximum + 1)
        var from = sockaddr_in()
        var length = size
        let count = withAddress(&from) { recvfrom(udp, &buffer, buffer.count, 0, $0, &length) }
        let sender =
            withUnsafeBytes(of: from.sin_addr) { Array($0) }
            + withUnsafeBytes(of: from.sin_port) { Array($0) }
        if count > 0, let endpoint = DHTEndpoint(compact: sender) {
            perform(node.receive(Array(buffer[..<count]), from: endpoint, at: now(), using: &numbers))
        }
    }
    perform(node.handleTimers(at: now(), using: &numbers))
}
