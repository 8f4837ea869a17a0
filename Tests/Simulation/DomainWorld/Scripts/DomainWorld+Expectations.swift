// The queries, waits and checks that all scripts share.

import Identity
import Planning
import Workloads

extension DomainWorld {
    var home: DomainMachine { host(ledger.lastHome) ?? hosts[0] }

    func log(of volume: String, on host: DomainMachine) -> [Int] {
        WriteLog(in: host.directory(of: volume)).map(Array.init) ?? []
    }

    func expect(_ subject: String, within seconds: Int = 40, _ condition: () -> Bool) {
        for _ in 0..<seconds where !condition() { run(seconds: 1) }
        if !condition() { fail(.followsScript, "\(seconds) s have passed without \(subject)") }
    }

    /// Returns the host whose copy has all writes that were made until now.
    func awaitCopy(of chosen: [String]? = nil) -> DomainMachine {
        let volumes: [String] = chosen ?? self.volumes
        let last: [Int?] = volumes.map { log(of: $0, on: home).last }
        var holder: DomainMachine? {
            hosts.first { host in
                zip(volumes, last).allSatisfy { volume, write in
                    copies(of: volume, on: host).contains { $0.last ?? -1 >= write ?? -1 }
                }
            }
        }
        skip(seconds: 60)
        expect("a new copy") { holder != nil && isAtRest }
        let found: DomainMachine = holder ?? hosts[1]
        run(seconds: 2)
        return found
    }

    func firstHost(besides others: DomainMachine...) -> DomainMachine {
        hosts.first { host in !others.contains { $0 === host } } ?? hosts[0]
    }

    func copiedWrites(of volume: String, on host: DomainMachine) -> [Int] {
        copies(of: volume, on: host).map(Array.init).max { $0.count < $1.count } ?? []
    }

    @discardableResult
    func stop(_ names: [WorkloadName], on host: DomainMachine) -> SimulatedProcess {
        plan("stop", .change(.stop, WorkloadSelection(names)), on: host)
    }

    @discardableResult
    func remove(_ names: [WorkloadName], on host: DomainMachine) -> SimulatedProcess {
        plan("rm", .change(.remove, WorkloadSelection(names)), on: host)
    }

    func expectSuccess(of command: SimulatedProcess) {
        if !finish(command) { fail(.followsScript, "\(command.title) doesn't succeed") }
    }

    func expectFailure(of command: SimulatedProcess) {
        finish(command)
        if command.exitCode != 1 || command.isKilled {
            fail(.followsScript, "\(command.title) doesn't report a failure")
        }
    }

    /// Waits until a service on this host has added a write to `writes`, which must not be empty.
    func expectStart(on host: DomainMachine, with writes: [Int], in volume: String = "shop/data") {
        expect("a start on \(host.name) with the \(writes.count) known writes of \(volume)") {
            let found: [Int] = log(of: volume, on: host)
            return !writes.isEmpty && host.isInUse([volume]) && found.count > writes.count
                && found.starts(with: writes)
        }
    }
}

extension DomainMachine {
    /// The directories that mesh has set aside.
    var volumesAside: [(name: String, log: WriteLog?)] {
        (volumes.inode["shop"]?.current.entries ?? [:]).filter { $0.key.contains("@") }.map {
            ($0.key, WriteLog(in: $0.value))
        }
    }
}

extension DomainStep {
    init(_ kind: Kind, on host: DomainMachine, seconds: Int) {
        self.init(kind: kind, host: .host(host.index), other: .home, seconds: seconds, variant: 0, pause: 0)
    }
}
