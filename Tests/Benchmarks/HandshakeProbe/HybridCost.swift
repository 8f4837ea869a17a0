import Glibc
import Identity
import Primitives
import SidecarProtocol
import Transport

/// Whole handshakes in memory, with X25519 alone and with ML-KEM beside it, in turns.
enum HybridCost {
    /// Prints the microseconds of processor time that both ends take together: a line for each pair of handshakes.
    static func run(count: Int, library: String) -> Never {
        guard let kem = MLKEM(library: library) else {
            print("\(library) has no ML-KEM")
            exit(1)
        }
        let domain = BenchDomain()
        let web = domain.credential("web")
        let client = domain.credential("client")
        let source = CredentialSource(web)
        let target = domain.target(web)
        let hybrid = HybridKeyAgreement(
            library: { kem },
            makeSeed: { count in SecretBytes(count: count) { _ = getentropy($0.baseAddress, count) } })
        var gate = FirstHandshakeMessageFilter(source.firstFlightKeys)
        for _ in 0..<count {
            let durations: [Int] = [false, true].map { isHybrid in
                let begin = microseconds()
                let session = StateMachineFlood.honest(
                    &gate, source, target, client, isHybrid ? hybrid : .off)
                precondition(session?.isHybrid == isHybrid, "a handshake failed")
                return microseconds() - begin
            }
            print(durations[0], durations[1])
        }
        exit(0)
    }

    private static func microseconds() -> Int {
        var time = timespec()
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time)
        return time.tv_sec * 1_000_000 + time.tv_nsec / 1_000
    }
}
