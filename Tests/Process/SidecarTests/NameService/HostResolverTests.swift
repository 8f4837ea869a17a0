import Dispatch
import NIOCore
import NIOPosix
import Testing

@testable import Sidecar

@Suite("The host's resolver")
struct HostResolverTests {
    @Test("a lookup that never returns fails at its deadline")
    func deadline() async throws {
        let loop = MultiThreadedEventLoopGroup.singleton.next()
        let (stall, answer) = (DispatchSemaphore(value: 0), loop.makePromise(of: String.self))
        defer { stall.signal() }
        loop.execute {
            HostResolver(loop: loop, timeout: .milliseconds(10)).runOnThread(
                {
                    stall.wait()
                    return "answered"
                }, failureResult: "failed", answer.succeed)
        }
        #expect(try await answer.futureResult.get() == "failed")
    }
}
