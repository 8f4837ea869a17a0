import Applications
import SeededInput
import Testing
import Workloads

@testable import ConfigFiles

@Suite struct DeviceFileTests {
    private static let file = """
        {
        \t"cdiVersion": "0.7.0", "kind": "vendor.example/gpu",
        \t"devices": [
        \t\t{"name": "0", "containerEdits": {"deviceNodes": [{"path": "/dev/gpu0"}], "additionalGids": [44]}},
        \t\t{"name": "1", "containerEdits": {"deviceNodes": [{"path": "/dev/gpu1", "hostPath": "/dev/card1"}]}}
        \t],
        \t"containerEdits": {"env": ["A=b"], "hooks": [{"path": "/bin/scrub", "args": ["scrub"]}],
        \t\t"mounts": [{"hostPath": "/lib/x", "containerPath": "/lib/y", "options": ["ro"]}]}
        }
        """

    @Test(
        "all selects every CDI device of a kind, a later directory wins, and a broken file matters only if a device is missing"
    )
    func catalog() throws {
        let mesh = FakeMesh()
        _ = try mesh.write(Self.file, to: "etc/gpu.json")
        _ = try mesh.write("kind: [", to: "etc/broken.yaml")
        _ = try mesh.write(
            "cdiVersion: 0.5.0\nkind: vendor.example/gpu\ndevices: [{name: 0, containerEdits: {env: [LATER=1]}}]",
            to: "run/gpu.yaml")
        let first = CDIDeviceCatalog([mesh.directory + "/etc"])
        let all = first.containerEdits(forDevices: ["vendor.example/gpu=all"])
        #expect(all.nodes == [.init("/dev/gpu0", at: "/dev/gpu0"), .init("/dev/card1", at: "/dev/gpu1")])
        #expect(all.groups == [44] && all.environment == ["A=b"] && all.readOnlyMounts.count == 1)
        #expect(all.notes == ["the device's hook /bin/scrub isn't run"] && all.failure.isEmpty)
        #expect(CDIContainerEdits(canonical: all.encoded()) == all)
        #expect(first.containerEdits(forDevices: ["other.example/gpu=0"]).failure.contains("broken.yaml:"))
        let both = CDIDeviceCatalog([mesh.directory + "/etc", mesh.directory + "/run"]).containerEdits(
            forDevices: ["gpu=0"])
        #expect(both.environment == ["LATER=1"] && both.nodes.isEmpty)
    }

    @Test(
        "each compose syntax for requesting a device is understood",
        arguments: [
            ("gpus: all", "gpu=all"), ("gpus: [{driver: amd, count: 2}]", "amd.com/gpu=0 amd.com/gpu=1"),
            ("devices: [nvidia.com/gpu=all]", "nvidia.com/gpu=all"),
            (
                "devices: [\"/dev/serial/by-path/pci-0:14.0:/dev/modem\"]",
                "/dev/serial/by-path/pci-0:14.0:/dev/modem"
            ),
            ("runtime: nvidia, environment: [NVIDIA_VISIBLE_DEVICES=1]", "nvidia.com/gpu=1"),
            (
                "deploy: {resources: {reservations: {devices: [{driver: nvidia, device_ids: ['3'], capabilities: [gpu]}]}}}",
                "nvidia.com/gpu=3"
            ),
        ])
    func compose(_ keys: String, _ devices: String) throws {
        let plan = try ComposeFiles.plan("services: {web: {image: a, \(keys)}}")
        #expect(plan.refusals == [])
        #expect(plan.configuration("web")?.devices.map(\.spelling).joined(separator: " ") == devices)
    }

    @Test("no damage to a CDI file or a device's name ends the process")
    func mutations() throws {
        let property: Mutations.Property = (
            "devices",
            { bytes in
                var edits = CDIContainerEdits()
                if let file = try? CDISpecFile(bytes) {
                    try? file.addEdits(forDevices: file.names, to: &edits)
                }
                guard let device = try? HostDevice(parsing: String(decoding: bytes, as: UTF8.self)) else {
                    return
                }
                precondition((try? HostDevice(parsing: device.spelling)) == device, device.spelling)
            }
        )
        let seeds = [Self.file, "/dev/a-0:1:/dev/b:rw", "a.com/gpu=0:1"].map { Array($0.utf8) }
        try Mutations.check("devices", of: [property], from: seeds, rounds: 500)
    }
}
