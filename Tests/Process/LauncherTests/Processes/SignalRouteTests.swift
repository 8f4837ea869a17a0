import Glibc
import Testing

@testable import Launcher

@Suite("Signal routes")
struct SignalRouteTests {
    static let kernel: Int32 = 0x80
    static let user: Int32 = 0
    static let queue: Int32 = -1

    @Test(
        "terminal-generated signals aren't forwarded, since the whole process group gets them",
        arguments: [SIGINT, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU, SIGCONT, SIGWINCH])
    func terminal(signal: Int32) {
        #expect(LauncherSignalAction(signal: signal, code: SignalRouteTests.kernel) == .ignore)
        #expect(LauncherSignalAction(signal: signal, code: SignalRouteTests.user) == .forward)
    }

    @Test(
        "what kill(2) and sigqueue(3) send is forwarded",
        arguments: (1...64).filter { $0 != SIGKILL && $0 != SIGSTOP })
    func sent(signal: Int32) {
        #expect(LauncherSignalAction(signal: signal, code: SignalRouteTests.user) == .forward)
        #expect(LauncherSignalAction(signal: signal, code: SignalRouteTests.queue) == .forward)
    }

    @Test("SIGCHLD triggers reaping, and a kernel SIGHUP is forwarded only to a workload outside the group")
    func special() {
        #expect(LauncherSignalAction(signal: SIGCHLD, code: 1) == .reap)
        #expect(LauncherSignalAction(signal: SIGHUP, code: SignalRouteTests.kernel) == .forwardToOutsider)
        #expect(LauncherSignalAction(signal: SIGALRM, code: SignalRouteTests.kernel) == .forward)
        #expect(LauncherSignalAction(signal: SIGXCPU, code: SignalRouteTests.kernel) == .forward)
    }

    @Test("a direct signal cancels its echo once, within the window")
    func directSignals() {
        var direct = RecentProcessGroupSignals()
        func consume(_ signal: Int32, at time: UInt64) -> Bool { direct.consumeDuplicate(signal, at: time) }
        #expect(!consume(SIGTERM, at: 0))
        direct.record(SIGTERM, at: 1000)
        #expect(!consume(SIGINT, at: 1000))
        #expect(consume(SIGTERM, at: 1000 + RecentProcessGroupSignals.window))
        #expect(!consume(SIGTERM, at: 1000 + RecentProcessGroupSignals.window), "once")
        direct.record(SIGTERM, at: 5000)
        #expect(!consume(SIGTERM, at: 5001 + RecentProcessGroupSignals.window), "too late")
    }

    @Test("signals are classified by whether they terminate or stop a process by default")
    func defaults() {
        #expect(
            LauncherSignalAction.terminatesByDefault(SIGTERM) && LauncherSignalAction.terminatesByDefault(40))
        #expect(
            !LauncherSignalAction.terminatesByDefault(SIGWINCH)
                && !LauncherSignalAction.terminatesByDefault(SIGTSTP))
        #expect(LauncherSignalAction.stopsByDefault(SIGTSTP) && !LauncherSignalAction.stopsByDefault(SIGTERM))
    }
}
