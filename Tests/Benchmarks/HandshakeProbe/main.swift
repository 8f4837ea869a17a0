// The probe of Tests/Benchmarks/handshake-flood and sealed.
//
//   HandshakeProbe dial NAME COUNT PAUSE      honest handshakes with a workload, one after the other, as another
//                                             workload of this user: `MICROSECONDS` or `failed WHY`, a line each
//   HandshakeProbe state-machine RATE SECONDS bogus first flights at that rate, in memory, with an honest
//                                             handshake due every 10 ms: a line of figures
//   HandshakeProbe hybrid COUNT LIBCRYPTO     handshakes in memory, without and with ML-KEM

import Glibc

let arguments = Array(CommandLine.arguments.dropFirst())
switch arguments.first {
case "dial" where arguments.count == 4:
    Dialler(arguments[1], count: Int(arguments[2]) ?? 1, pause: UInt32(arguments[3]) ?? 0).run()
case "state-machine" where arguments.count == 3:
    StateMachineFlood(rate: Int(arguments[1]) ?? 0, seconds: Int(arguments[2]) ?? 0).run()
case "hybrid" where arguments.count == 3:
    HybridCost.run(count: Int(arguments[1]) ?? 0, library: arguments[2])
default:
    print("called with \(arguments)")
    exit(2)
}
