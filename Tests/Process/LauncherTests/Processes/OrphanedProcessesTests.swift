import Testing

@testable import Launcher

@Suite("Processes that a program leaves behind")
struct OrphanedProcessesTests {
    private func text(_ program: String, _ names: String..., isDetached: Bool = true) -> String {
        let left = OrphanedProcesses(program: program)
        return left.warningText(
            left.excludingOnDemandDaemons(names.map { .init(name: $0, isDetached: isDetached) })) ?? ""
    }

    @Test("the warning for a known daemon names the option that keeps it in the foreground")
    func advice() {
        #expect(
            text("/usr/sbin/nginx", "nginx", "nginx", "nginx")
                == "killed 3 processes that nginx left behind (nginx): a workload stops when its main "
                + "process exits; keep nginx in the foreground: nginx -g 'daemon off;'")
        #expect(text("start.sh", "sshd").hasSuffix("keep sshd in the foreground: sshd -D"))
        #expect(text("ssh-agent", "ssh-agent").hasSuffix("ssh-agent -D"))
    }

    @Test("the warning tells a shell to wait for its job, and a leftover gpg-agent causes none")
    func others() {
        #expect(text("sh", "redis-server", isDetached: false).hasSuffix("make sh wait for it"))
        #expect(text("gpg", "gpg-agent").isEmpty && text("sh").isEmpty)
    }
}
