// Devices of the host in programs of images, by their paths and by a CDI file.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Devices", .scheduled(.medium))
struct DeviceTests {
    /// As NVIDIA's toolkit writes one, with /dev/zero as the GPU.
    static func describe(in mesh: Mesh) throws {
        let library = try mesh.write("the driver\n", to: "driver/libcuda.so.550.78")
        symlink("libcuda.so.550.78", mesh.work + "/driver/libcuda.so.1")
        let file = """
            cdiVersion: 0.5.0
            kind: vendor.example/gpu
            devices:
            - name: "0"
              containerEdits:
                deviceNodes: [{path: /dev/gpu0, hostPath: /dev/zero}]
            containerEdits:
              env: [GPU=described, MODE=described]
              mounts:
              - {hostPath: \(library), containerPath: /opt/gpu/libcuda.so.550.78, options: [ro, nosuid, nodev, bind]}
              - {hostPath: \(library), containerPath: /usr/lib/x86_64-linux-gnu/libcuda.so.550.78, options: [ro, bind]}
              hooks:
              - hookName: createContainer
                path: /usr/bin/nvidia-cdi-hook
                args: [nvidia-cdi-hook, create-symlinks, --link, "libcuda.so.1::/opt/gpu/libcuda.so"]
              - hookName: createContainer
                path: /usr/bin/nvidia-cdi-hook
                args: [nvidia-cdi-hook, update-ldcache, --folder, /opt/gpu, --folder, /usr/lib/x86_64-linux-gnu]

            """
        let config = mesh.directory + "/config"
        mkdir(config, 0o700)
        chown(config, mesh.person.uid, mesh.person.gid)
        try mesh.write(file, to: config + "/cdi/gpu.yaml")
    }

    @Test(
        "a program of an image gets the devices that are named, and a missing one is told",
        arguments: Setting.onVeth)
    func given(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await ImageMaker(mesh: mesh).add("small", ["sh", "cat", "stat"])
            try DeviceTests.describe(in: mesh)
            func run(_ options: String..., script: String = "") async throws -> Outcome {
                try await mesh.run(options: ["--image", "small"] + options, command: ["sh", "-c", script])
            }
            let path = try await run(
                "--device", "/dev/null:/dev/modem:rw", script: "echo >/dev/modem && stat -c %t:%T /dev/modem")
            #expect(path.line == "1:3" && path.error.isEmpty, "\(path)")
            let described = try await run(
                "--device", "gpu=all", "--env", "MODE=own",
                script:
                    "stat -c %t:%T /dev/gpu0; cat ${LD_LIBRARY_PATH%:*}/libcuda.so ${LD_LIBRARY_PATH#*:}/libcuda.so.1; echo $GPU $MODE; ! echo >/opt/gpu/libcuda.so"
            )
            #expect(
                described.isSuccess && described.output == "1:5\nthe driver\nthe driver\ndescribed own\n",
                "\(described)")
            for (flag, device, words) in [
                ("--device", "/dev/mesh-absent", "the device /dev/mesh-absent does not exist"),
                ("--volume", "/dev/mesh-absent:/dev/modem", "the device /dev/mesh-absent does not exist"),
                ("--device", "/etc/passwd", "is not a device"),
                ("--device", "vendor.example/gpu=7", "vendor.example/gpu=0"),
            ] {
                let outcome = try await run(flag, device)
                #expect(outcome.ending == .exited(125) && outcome.error.contains(words), "\(outcome)")
            }
        }
    }

    @Test("an image's user opens a device by the group that its starter has", arguments: Setting.onVeth)
    func group(_ setting: Setting) async throws {
        guard geteuid() == 0 else { try Skip.now("only root makes devices") }
        try await Mesh.with(setting) { mesh in
            try await ImageMaker(mesh: mesh).add("small", ["sh"])
            let stick = mesh.work + "/stick"
            #expect(mknod(stick, S_IFCHR, 0x103) == 0 && chown(stick, 0, 20) == 0 && chmod(stick, 0o660) == 0)
            guard access(stick, W_OK) == 0 else { try Skip.now("\(mesh.work) takes no devices") }
            let launch = [
                "mesh-launch", "--image", "small", "--user", "www-data", "--device", "\(stick):/dev/stick",
            ]
            let become = [
                "setpriv", "--reuid", "\(mesh.person.uid)", "--regid", "\(mesh.person.gid)", "--groups", "20",
            ]
            let log = mesh.directory + "/log/member"
            let process = try ChildProcess(
                become + launch + ["--", "sh", "-c", "echo >/dev/stick"], environment: mesh.environment,
                directory: mesh.work, streams: .init(output: log + ".out", error: log + ".err"))
            let outcome = try await Running(mesh: mesh, name: "member", process: process, log: log).outcome()
            #expect(outcome.isSuccess, "\(outcome)")
        }
    }

    @Test("work goes to the one host that has its device")
    func placed() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try DeviceTests.describe(in: b.mesh)
            let invitation = try await a.does(["apply", "--invite", "1", try a.sleeper("first")])
            try await b.does(["join", invitation.code])
            let name = try await b.ownName()
            try await eventually("both hosts to share their work") {
                try JSON(parsing: try await a.does(["ps", "--wide", "--json"]))["hosts"].list.count == 2
            }
            for (workload, line) in [("spread", "instances: 2"), ("alone", "exclusive: true")] {
                _ = try await a.mesh(
                    "apply", try a.sleeper(workload, "devices: [vendor.example/gpu=0]", line))
            }
            try await eventually("all to run on b") {
                try await a.places("spread") + a.places("alone") == [name, name, name]
            }
            try await eventually("the reason") {
                try await a.does(["why", "spread"]).contains("no CDI file describes vendor.example/gpu=0")
            }
        }
    }
}
