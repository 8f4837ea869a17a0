import AgentLogic
import Testing

@Suite("The steps of a host's upgrade")
struct UpgradeControllerTests {
    private struct Fault: Error, Equatable { let number: Int }
    private typealias Controller = UpgradeController<Fault>

    /// A host with a node, a runner, a sidecar and a leader's sidecar. A step that fails leaves its worst effect.
    private struct Host: Equatable {
        enum Release { case former, next }

        var files = Release.former
        /// Nil while dpkg's installation is unfinished.
        var package: Release? = .former
        var daemons: [Controller.Daemon: Release] = [.node: .former, .runner: .former]
        var sidecars: [Release?] = [.former, .former]
        /// The sidecars of the last survey.
        private var surveyed: [Int] = []

        func isWhole(as release: Release) -> Bool {
            files == release && package == release && daemons == [.node: release, .runner: release]
                && sidecars == [release, release]
        }

        mutating func carryOut(_ step: Controller.UpgradeStep, fails: Bool) -> Controller.StepOutcome {
            switch step {
            case .keepFormer, .addDependencies, .tryNext, .tryFormer, .tryInstalled: break
            case .install:
                (files, package) = (.next, fails ? nil : .next)
                // The scripts of 0.2.0 restart the daemons.
                if fails { daemons = [:] }
            case .restart(let daemon): daemons[daemon] = fails ? nil : files
            case .replaceSidecar(let index): sidecars[surveyed[index]] = fails ? nil : files
            case _ where fails: break
            case .survey:
                surveyed = sidecars.indices.filter { sidecars[$0] != nil && sidecars[$0] != files }
                return .surveyed(
                    .init(
                        outdated: Set(daemons.filter { $0.value != files }.keys),
                        leads: surveyed.map { $0 == 1 }))
            case .restoreExecutables: files = .former
            case .start(let daemon): daemons[daemon] = daemons[daemon] ?? files
            case .reviveSidecar(let index): sidecars[surveyed[index]] = files
            case .restorePackage: package = .former
            }
            return .done
        }
    }

    /// - Parameter failing: the positions of the steps that fail.
    private func run(failing: Set<Int>, takesLeaders: Bool = true) -> (
        host: Host, end: Controller.UpgradeResult, steps: [Controller.UpgradeStep]
    ) {
        var controller = Controller(source: .package, running: [.node, .runner], takesLeaders: takesLeaders)
        var (host, steps) = (Host(), [Controller.UpgradeStep]())
        while let step = controller.step, steps.count < 100 {
            let fails = failing.contains(steps.count)
            let outcome = host.carryOut(step, fails: fails)
            controller.finishCurrentStep(with: fails ? .failed(Fault(number: steps.count)) : outcome)
            steps.append(step)
        }
        return (host, controller.end, steps)
    }

    @Test("dependencies and executables are tried before the installation, and the runner goes last")
    func good() {
        let (host, _, steps) = run(failing: [])
        #expect(host.isWhole(as: .next))
        #expect(steps.prefix(5) == [.keepFormer, .addDependencies, .tryNext, .install, .tryInstalled])
        #expect(
            steps.suffix(4) == [.restart(.node), .replaceSidecar(0), .replaceSidecar(1), .restart(.runner)])
    }

    @Test("a leader waits for the other hosts")
    func leader() {
        let (host, end, _) = run(failing: [], takesLeaders: false)
        guard case .upgraded(leadersLeft: 1) = end else { return #expect(Bool(false), "\(end)") }
        #expect(host.sidecars == [.next, .former])
    }

    @Test("after any one failure all runs as before, and the end names that failure", arguments: 0..<12)
    func oneFailure(_ position: Int) {
        let (host, end, steps) = run(failing: [position], takesLeaders: true)
        #expect(host.isWhole(as: .former))
        switch end {
        case .unchanged(let fault): #expect(fault.number == position && !steps.contains(.install))
        case .wentBack(let fault): #expect(fault.number == position && position > 2)
        default: Issue.record("\(end)")
        }
    }

    @Test("a directory that runs no executables doesn't stop a good release")
    func withoutTrial() {
        let (host, end, steps) = run(failing: [2, 3])
        #expect(steps[3] == .tryFormer && host.isWhole(as: .next))
        guard case .upgraded = end else { return #expect(Bool(false), "\(end)") }
    }

    @Test("a failure on the way back is told, and stops no other step", arguments: 3..<12)
    func twoFailures(_ first: Int) {
        for second in first + 1..<run(failing: [first]).steps.count {
            let (host, end, steps) = run(failing: [first, second])
            guard case .stuck(Fault(number: first), onTheWayBack: Fault(number: second)) = end else {
                return #expect(Bool(false), "\(second): \(end)")
            }
            #expect(steps.last == .restorePackage)
            for daemon in Controller.Daemon.allCases
            where ![.start(daemon), .restart(daemon)].contains(steps[second]) {
                #expect(host.daemons[daemon] != nil, "\(steps[second])")
            }
        }
    }
}
