import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Primitives
import Testing
import Workloads

@testable import ConfigFiles
@testable import HostClient
@testable import HostSupport
@testable import Volumes

@Suite("Frozen files, and the homes of shared volumes")
struct FrozenOrderTests {
    private func file(_ name: String) -> EmbeddedFile {
        EmbeddedFile(name: name, mode: 0o644, user: 0, group: 0, content: [1])
    }

    /// As 0.2.0 has signed it.
    private func reader(_ mount: String = "data:/data:ro") throws -> WorkloadSpec {
        let text = "mesh: 1\nworkload: web\nimage: a\nvolumes: ['\(mount)', 'secrets.key:/key:ro']\n"
        let configuration = try ConfigurationCompiler.compile(Array(text.utf8), file: "web.yaml")
            .configuration
        var workload = WorkloadToApply(configuration, source: "/web.yaml", directory: "/")
        workload.spec.files = [file("secrets.key"), file("data/rows")]
        return workload.specWithEmbeddedConfig(runningSpec: nil)
    }

    private func work(_ name: String, _ volumes: [String], on home: String) throws
        -> DeployedWorkloadList.PlacedWorkload
    {
        var work = DeployedWorkloadList.PlacedWorkload(try WorkloadName(argument: name))
        work.volumes = volumes
        work.placement.home = home
        return work
    }

    private func hosts(running spec: WorkloadSpec, on running: String) -> [HostStatus] {
        ["a", "b"].map { name in
            var status = HostStatus(host: name, begun: 1)
            if name == running {
                status.assignments[Slot(spec.workload)] = .init(epoch: 1, version: 1, standing: .ready)
            }
            return status
        }
    }

    @Test("only volumes whose names and layout mesh itself produces count as generated")
    func generated() {
        let directory =
            "configmap-web" + GeneratedVolumeNaming.hashSuffix(forFilePaths: ["a.conf", "b/c.conf"])
        let own = [
            [GeneratedVolumeNaming.volumeName(forFile: "/etc/a")], ["secrets.key"], ["configs.a.web"],
            ["secret-tls.key"],
            [directory + "/b/c.conf", directory + "/a.conf"],
        ]
        let users = [
            ["data"], ["file-store"], ["secrets.d/a"], ["secret-data/a"], ["pod-cache/a"],
            [directory + "/a.conf"],
        ]
        for names in own + users {
            let files = names.map(file)
            #expect(
                GeneratedVolumeNaming.isGeneratedVolume(named: files[0].volume, files: files)
                    == own.contains(names), "\(names)")
        }
    }

    @Test(
        "an order stripped of frozen files keeps its secrets and launch version, and gets a home unless it runs elsewhere"
    )
    func disarmed() throws {
        let spec = try reader()
        let db = try work("db", ["default/data"], on: "a")
        #expect(spec.frozenVolumes == ["default/data"] && spec.volumesNotPinningHost == ["default/data"])
        for running in ["a", "b", "none"] {
            let next = LegacyEmbeddedFileRepair.removingUnsafeEmbeddedFiles(
                from: spec, in: [db], on: hosts(running: spec, on: running))
            #expect(next.files == [file("secrets.key")] && next.launchVersion == spec.launchVersion)
            #expect(next.placement.home == (running == "b" ? "" : "a"))
            #expect(next.volumesNotPinningHost == (running == "b" ? ["default/data"] : []))
            #expect(
                LegacyEmbeddedFileRepair.removingUnsafeEmbeddedFiles(
                    from: next, in: [db], on: hosts(running: spec, on: running)) == next)
        }
        var leased = db
        leased.placement.data.takesOver = true
        let next = LegacyEmbeddedFileRepair.removingUnsafeEmbeddedFiles(
            from: spec, in: [leased], on: hosts(running: spec, on: "a"))
        #expect(next.frozenVolumes.isEmpty && next.placement.home.isEmpty)
    }

    @Test("files of a volume that nothing writes stay, and a service that writes its own is tied to its host")
    func withoutOwner() throws {
        let spec = try reader()
        let writer = try reader("data:/data")
        #expect(
            LegacyEmbeddedFileRepair.removingUnsafeEmbeddedFiles(
                from: spec, in: [], on: hosts(running: spec, on: "b"))
                == spec)
        let next = LegacyEmbeddedFileRepair.removingUnsafeEmbeddedFiles(
            from: writer, in: [], on: hosts(running: writer, on: "b"))
        #expect(next.frozenVolumes.isEmpty && next.placement.home == "b" && next.volumes == ["default/data"])
    }

    @Test("warnings are stored with an order, and change no version")
    func warnings() throws {
        var spec = try reader()
        let version = spec.versionHash(restartCount: 0)
        spec.ignoredSettings = [
            ConfigurationError("one", fix: "two"), ConfigurationError("three", fix: "four"),
        ]
        #expect(
            try WorkloadSpec(canonical: spec.encoded()) == spec
                && spec.versionHash(restartCount: 0) == version)
    }
}
