// The simulated launcher and its program. They leave the files by which the runner and the snapshots find them.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import Runner
import SystemIO
import Workloads

/// A program that appends numbered writes to its volumes.
final class SimulatedProgram {
    let spec: WorkloadSpec
    let launcher: SimulatedProcess
    /// The directories that the program has mounted.
    var directories: [String: DiskPlace] = [:]
    /// The file of a bind that the program holds open, and the world's number at that moment.
    var openFile: (inode: Inode, since: Int)?
    /// The writes that the program acknowledges once they are synced.
    var pending: [Int] = []
    /// Zero after a stop signal, and another code after a crash.
    var exitCode: Int32?
    var whenSignalled: (() -> Void)?
    /// The server through which the program writes, if its volumes have `sync`.
    weak var server: SimulatedVolumeServer?

    init(_ spec: WorkloadSpec, launcher: SimulatedProcess) { (self.spec, self.launcher) = (spec, launcher) }
}

extension DomainWorld {
    /// The exit code of `mesh-launch` if the program couldn't be started.
    static let launchFailure: Int32 = 125

    func startLauncher(
        of spec: WorkloadSpec, leaseFile: String?, serverExitFile: String?, _ record: String,
        on host: DomainMachine
    )
        -> SimulatedProcess
    {
        var isRecorded: Bool = false
        let launcher: SimulatedProcess = start(
            "launcher of \(spec.workload)", on: host, origin: .init(.other, at: time)
        ) { [unowned self] process in
            process.wait(milliseconds: 5)
            // Certificates have expired while the clock is ahead.
            guard isRecorded, host.clockLead == 0, !process.isKilled else { return DomainWorld.launchFailure }
            guard spec.workload == .domainStore else {
                let program = SimulatedProgram(spec, launcher: process)
                guard attachIfServed(program) else { return DomainWorld.launchFailure }
                let isServed: Bool = program.server != nil
                let code: Int32 = run(program, leaseFile: leaseFile)
                if isServed, program.server?.process?.isAlive != true, let serverExitFile {
                    try? FileBytes.overwrite(serverExitFile, with: [1])
                }
                return code
            }
            return process.outside {
                noteStart(of: spec, process, holding: nil)
                return runRelay(as: process)
            }
        }
        let stat: String =
            "\(launcher.id) (mesh-launch) S" + String(repeating: " 0", count: 18) + " \(milliseconds / 10) 0"
        putProcessFiles([("\(launcher.id)/stat", stat)], on: host)
        launcher.atEnd.append { [unowned self, unowned launcher] in removeFiles(of: launcher) }
        isRecorded = onHost(host, as: .runner) {
            LauncherProcessRecord(of: launcher.id)?.write(to: record) == true
        }
        return launcher
    }

    private func run(_ program: SimulatedProgram, leaseFile: String?) -> Int32 {
        let launcher: SimulatedProcess = program.launcher
        var deadline: Int = leaseDeadline(in: leaseFile) ?? 0
        guard deadline > milliseconds, launcher.outside({ begin(program) }) else {
            return DomainWorld.launchFailure
        }
        launcher.signalHandler = { [unowned self] signal in
            if defect == .ignoresLease, deadline < milliseconds + 1_000 { return true }
            program.whenSignalled.take()?()
            if signal != SIGKILL { program.exitCode = program.exitCode ?? 0 }
            return signal != SIGKILL
        }
        // The launcher reads the lease file at intervals, and the kernel kills it at the last deadline that it has read.
        let margin = Int(LeaseDeadlineFile.readingDuration.milliseconds)
        func runs(until end: Int) -> Bool {
            let timeout: Int = end > 1 << 40 ? -1 : max(0, end - milliseconds)
            return !launcher.wait(milliseconds: timeout) { program.exitCode != nil } && !launcher.isKilled
        }
        while runs(until: deadline - margin) {
            if let next = leaseDeadline(in: leaseFile), next > deadline {
                deadline = next
            } else if runs(until: defect == .ignoresLease ? milliseconds + 20_000 : deadline) {
                launcher.kill()
            }
        }
        guard !launcher.isKilled, let code = program.exitCode else { return 1 }
        if code == 0 {
            launcher.wait(milliseconds: number(below: 1_000))
            if !launcher.isKilled, program.server == nil {
                launcher.outside { acknowledgeWrites(of: program) }
            }
        }
        return code
    }

    /// In the world's milliseconds; nil if the file can't be read.
    private func leaseDeadline(in path: String?) -> Int? {
        guard let path else { return .max }
        return FileBytes.read(path).flatMap(LeaseDeadlineFile.decodeDeadline).map {
            Int($0.nanoseconds / 1_000_000)
        }
    }

    /// Mounts the volumes, and creates those that are missing.
    ///
    /// - Returns: false if the disk has no room for that.
    private func begin(_ program: SimulatedProgram) -> Bool {
        let (spec, host): (WorkloadSpec, DomainMachine) = (program.spec, program.launcher.host)
        guard !isFull(host) || spec.volumes.allSatisfy({ host.directory(of: $0) != nil }) else {
            return false
        }
        for volume in spec.volumes {
            if host.place(of: volume) == nil { program.server?.noteCreation(of: volume) }
            let place: DiskPlace = host.place(of: volume) ?? put(nil, at: volume, in: host.volumes)
            program.directories[volume] = place
            if volume == DomainScenario.bindVolume { program.openFile = openFiles(in: place, on: host) }
        }
        trace(host, "starts \(spec.workload) on \(spec.volumes.map { wording(of: $0, on: host) })")
        checkStart(of: spec, on: host)
        checkSyncedWrites(atStartOf: spec, on: host)
        noteStart(of: spec, program.launcher, holding: program.openFile?.inode)
        host.launched.append(program)
        program.launcher.atEnd.append { [unowned self] in
            trace(host, "ends \(spec.workload)")
            host.launched.removeAll { $0 === program }
        }
        checkWriters()
        write(by: program)
        return true
    }

    // MARK: Files

    /// The launcher has a child that acts as init, and that child has the program. All process ids of the world are multiples of 4.
    private func noteStart(of spec: WorkloadSpec, _ launcher: SimulatedProcess, holding file: Inode?) {
        let (host, id): (DomainMachine, pid_t) = (launcher.host, launcher.id)
        let runtime = DiskPlace(disk: host.runtime, inode: host.runtime.root)
        put(spec.compiled, at: "instances/\(id)/\(MeshPaths.configurationName)", in: runtime)
        let record: DiskPlace = put(
            CBOR.array([.unsigned(UInt64(id))]).encoded(), at: "instances/\(id)/launch", in: runtime)
        record.inode.lock = launcher.files[Int32(launcher.add(OpenFile(record)))]
        var texts: [(String, String)] = [
            ("\(id)/cmdline", "launch"), ("\(id)/task/\(id)/children", "\(id + 1)"),
            ("\(id + 1)/cmdline", "launch"), ("\(id + 1)/comm", "mesh-launch\n"),
            ("\(id + 1)/status", "NSpid:\t\(id + 1)\t1\n"),
            ("\(id + 1)/task/\(id + 1)/children", "\(id + 2)"),
            ("\(id + 2)/cmdline", "app"), ("\(id + 2)/comm", "app\n"),
            ("\(id + 2)/mountinfo", DomainWorld.mountTable),
        ]
        if let inode = file?.number {
            texts.append(
                scenario.seed % 16 < 8
                    ? ("\(id + 2)/fdinfo/3", "pos:\t0\nflags:\t02\nmnt_id:\t1\nino:\t\(inode)\n")
                    : ("\(id + 2)/maps", "1-2 rw-s 0 00:01 \(inode) /data/held\n"))
        }
        putProcessFiles(texts, on: host)
    }

    private func removeFiles(of launcher: SimulatedProcess) {
        let (host, id): (DomainMachine, pid_t) = (launcher.host, launcher.id)
        if let directory = host.runtime.root["instances"], directory["\(id)"] != nil {
            host.runtime.apply([(directory, "\(id)", nil)], at: readWallClock())
        }
        for offset: pid_t in 0...2 { host.processFiles.root["proc"]?.current.entries["\(id + offset)"] = nil }
    }

    private static let mountTable: String = "1 0 0:1 / / rw - ext4 disk rw\n"

    /// Gives a host that boots as much of `/proc` as the runner and `FilesInUse` read.
    func mountProcessFiles(on host: DomainMachine) {
        host.processFiles = makeDisk()
        putProcessFiles(
            [
                ("self/mountinfo", DomainWorld.mountTable), ("self/exe", "/usr/local/bin/mesh-runner"),
                ("sys/kernel/random/boot_id", "boot-\(nextNumber())"),
            ], on: host)
        host.processFiles.root["proc"]?["self"]?["exe"]?.mode = S_IFLNK | 0o777
    }

    private func putProcessFiles(_ texts: [(path: String, text: String)], on host: DomainMachine) {
        let root = DiskPlace(disk: host.processFiles, inode: host.processFiles.root)
        for (path, text) in texts { put(Array(text.utf8), at: "proc/" + path, in: root) }
    }

    // MARK: Writes

    /// Syncs and acknowledges a program's last writes, and makes the next ones.
    func write(by program: SimulatedProgram) {
        let host: DomainMachine = program.launcher.host
        guard program.exitCode == nil else { return }
        if let server = program.server { return server.requestWrites(of: program) }
        acknowledgeWrites(of: program)
        guard !isFull(host) else { return }
        for (volume, place) in program.directories.sorted(by: { $0.key < $1.key }) {
            makeWrite(by: program, to: volume, at: place)
        }
    }

    func makeWrite(by program: SimulatedProgram, to volume: String, at place: DiskPlace) {
        let epoch: UInt64 = program.launcher.host.lineageRecord(of: volume)?.lineage?.point.epoch ?? 0
        ledger.writes.append(.init(epoch: epoch, time: wallSeconds, named: lastWrite(besides: program)))
        append(ledger.writes.count - 1, to: volume, at: place)
        program.pending.append(ledger.writes.count - 1)
    }

    private func acknowledgeWrites(of program: SimulatedProgram) {
        for place in program.directories.values { place.inode[WriteLog.fileName].map(place.disk.sync) }
        for write in program.pending { ledger.writes[write].isAcknowledged = true }
        program.pending = []
    }

    /// A write names the last one that another service has acknowledged, as a row names an uploaded file.
    private func lastWrite(besides program: SimulatedProgram) -> (volume: String, write: Int)? {
        guard let other = program.launcher.host.programs.first(where: { $0 !== program }),
            let (volume, place) = other.directories.min(by: { $0.key < $1.key })
        else { return nil }
        return WriteLog(in: place.inode)?.last { ledger.writes[$0].isAcknowledged }.map { (volume, $0) }
    }
}
