import Foundation
import Orders
import Primitives
import SystemIO
import Testing
import Workloads

@testable import Runner

@Suite struct ManagedFilesTests {
    let files: ManagedInstanceFiles

    init() {
        let directory = FileManager.default.temporaryDirectory.appending(path: "runner.\(UUID().uuidString)")
            .path(percentEncoded: false)
        files = ManagedInstanceFiles(
            paths: MeshPaths(runtime: directory, state: directory, config: directory, cache: directory))
    }

    private func finish() { try? FileManager.default.removeItem(atPath: files.paths.state) }

    @Test("a spec comes back from the disk as it was saved, and an unreadable one harms no other")
    func saves() throws {
        defer { finish() }
        var spec = InstanceSupervisorTests.spec(.onFailure)
        spec.environment = ["A=1", "B="]
        spec.inheritedEnvironment = ["PATH=/bin"]
        spec.stopTimeout = .seconds(7)
        let step = PreLaunchSetup.SetupCommand(words: ["a", "b"], mayFail: true, isPrivileged: false)
        spec.preparation.steps = [step]
        spec.preparation.laterSteps = [step, step]
        spec.preparation.limits = [.init(resource: 7, soft: 1, hard: .max)]
        spec.preparation.directories = [.init(path: "/run/a", mode: 0o700)]
        spec.preparation.umask = 0o27
        spec.preparation.nice = -5
        try files.saveSpecAndConfig(spec, shouldRun: false, placement: InstanceSupervisorTests.placement)
        let other = files.paths.managedDirectory + "/default/broken"
        try FileManager.default.createDirectory(atPath: other, withIntermediateDirectories: true)
        try Data([1, 2]).write(to: URL(filePath: other + "/wish"))
        var errorOutput: [String] = []
        let loaded = files.loadInstances { errorOutput.append($0) }
        #expect(loaded.count == 1 && loaded[0].spec == spec && !loaded[0].isWanted && loaded[0].number == 0)
        #expect(loaded[0].placement == InstanceSupervisorTests.placement)
        let placement = InstanceSupervisor.PlacementDecision(.domain, epoch: 3, version: .max)
        try files.forInstance(4).saveSpecAndConfig(spec, shouldRun: true, placement: placement)
        let second = try #require(files.loadInstances { _ in }.first { $0.number == 4 })
        #expect(second.placement == placement && second.isWanted)
        files.forInstance(4).removeInstanceDirectory(of: spec.workload)
        #expect(errorOutput.count == 1 && errorOutput[0].contains("default/broken"))
        #expect(FileBytes.read(files.configurationPath(spec.workload), limit: 10, followsLink: false) == [1])
        files.removeInstanceDirectory(of: spec.workload)
        #expect(files.loadInstances { _ in }.isEmpty)
    }

    @Test("a stop is saved in place, so that it needs no free disk space")
    func stopsInPlace() throws {
        defer { finish() }
        let spec = InstanceSupervisorTests.spec()
        try files.saveSpecAndConfig(spec, shouldRun: true, placement: InstanceSupervisorTests.placement)
        let path = files.directory(spec.workload) + "/wish"
        func inode() -> ino_t {
            var status = stat()
            return stat(path, &status) == 0 ? status.st_ino : 0
        }
        let before = inode()
        try files.saveSpecAndConfig(spec, shouldRun: false, placement: InstanceSupervisorTests.placement)
        #expect(inode() == before && before != 0)
        #expect(files.loadInstances { _ in }.first?.isWanted == false)
        try files.saveSpecAndConfig(spec, shouldRun: true, placement: InstanceSupervisorTests.placement)
        #expect(files.loadInstances { _ in }.first?.isWanted == true)
    }

    @Test("a volume was last in use when its program began or ended, or when its directory was filled since")
    func volumeUses() throws {
        defer { finish() }
        let name = "shop/data"
        try makePrivateDirectory(files.paths.state)
        var uses = VolumeLastUseTracker(paths: files.paths)
        uses.recordUse([name], at: WallTime(seconds: 7))
        #expect(
            VolumeLastUseTracker(paths: files.paths).lastUseTimes(of: [name, "shop/other"], inUse: []) == [
                name: 7
            ])
        try makePrivateDirectory(files.paths.volumeDirectory("data", of: "shop"))
        #expect(uses.lastUseTimes(of: [name], inUse: [name]) == [name: 7])
        #expect(try #require(uses.lastUseTimes(of: [name], inUse: [])[name]) > 7)
    }

    @Test("a program's final exit status is stored until its next start")
    func ends() throws {
        defer { finish() }
        let name = InstanceSupervisorTests.name
        try files.saveSpecAndConfig(
            InstanceSupervisorTests.spec(), shouldRun: true, placement: InstanceSupervisorTests.placement)
        #expect(files.storedExitStatus(of: name) == nil)
        files.recordExitStatus(3 << 8, of: name)
        #expect(files.storedExitStatus(of: name) == .exited(code: 3, said: ""))
        files.recordExitStatus(nil, of: name)
        #expect(files.storedExitStatus(of: name) == nil)
        try performWriteOrThrowRunnerFailure(
            FileBytes.replace(files.directory(name) + "/end", with: Array("0 of-another-boot".utf8)))
        #expect(files.storedExitStatus(of: name) == nil)
    }

    @Test("a launch is known by its record as long as it runs, and no other process by it")
    func records() throws {
        defer { finish() }
        try makePrivateDirectory(files.paths.state)
        let path = files.paths.state + "/launch"
        let record = try #require(LauncherProcessRecord(of: getpid()))
        #expect(record.write(to: path))
        #expect(LauncherProcessRecord.readIfProcessIsRunning(at: path) == record)
        let text = try String(contentsOfFile: path, encoding: .utf8)
        try text.replacingOccurrences(of: "\(getpid()) ", with: "1 ").write(
            toFile: path, atomically: true, encoding: .utf8)
        #expect(LauncherProcessRecord.readIfProcessIsRunning(at: path) == nil)
    }

    @Test("messages are read as they were written")
    func messages() throws {
        let requests: [RunnerRequest] = [
            .list, .keep([1, 2], restarts: true), .own(.place([5])), .own(.hosts),
            .forget(InstanceSupervisorTests.name), .takePart, .place([3]),
            .order(InstanceSupervisorTests.name),
            .formerOrder(InstanceSupervisorTests.name), .hosts, .relay,
            .restart(Slot(InstanceSupervisorTests.name, 1)),
            .told(key: "beat", value: [4]), .placed, .watch(after: 0), .watch(after: .max),
        ]
        for request in requests { #expect(try RunnerRequest(canonical: request.encoded()) == request) }
        var kept = ManagedWorkload(
            workload: InstanceSupervisorTests.name, source: "/a", state: .waiting, process: 7,
            duration: .seconds(3),
            restarts: 2,
            lastEnd: "exit code 1")
        kept.health = ManagedWorkload.Health(state: .unhealthy, reason: "refused")
        kept.number = 2
        kept.isPlaced = true
        var work = DeployedWorkloadList.PlacedWorkload(InstanceSupervisorTests.name)
        work.source = "/a"
        work.placement.home = "b"
        work.volumes = ["default/data"]
        work.version = 7
        work.needs = [StartDependency(workload: InstanceSupervisorTests.name, condition: .healthy)]
        var list = DeployedWorkloadList()
        list.works = [work]
        list.isHeard = true
        list.formerHosts = [[1]]
        list.host = "a"
        for answer in [
            RunnerResponse.placed(list), .placed(DeployedWorkloadList()), .revision(7),
            RunnerResponse.list([kept]), .done, .refused("no; not so", fix: "try again"), .order(nil),
            .order([1]),
            .hosts([HostStatusWithLiveness(hostStatus: [1], isAlive: true)]),
            .tell(key: "beat", value: [5]),
        ] {
            #expect(try RunnerResponse(canonical: answer.encoded()) == answer)
        }
    }
}
