// Managed programs of images, and the changes that they make to their files.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct ImageKeepingTests {
    private func write(_ mesh: Mesh, _ lines: String...) throws -> String {
        let program = "echo x >>/runs; echo y >>/own/runs; echo up; exec sleep 1000"
        return try mesh.write(
            "mesh: 1\nworkload: web\ndatapath: \(mesh.datapath.rawValue)\ncommand: [sh, -c, '\(program)']\n"
                + lines.map { $0 + "\n" }.joined(), to: "web.yaml")
    }

    /// How often the program has started, as counted in the image's files and in the volume that the image declares.
    private func runs(_ mesh: Mesh) async throws -> [Int] {
        try await awaited("web to count") {
            let counted = try await mesh.host(
                "mesh", "exec", "web", "sh", "-c", "grep -c x /runs; grep -c y /own/runs")
            let numbers = counted.output.split(separator: "\n").compactMap { Int($0) }
            return counted.isSuccess && numbers.count == 2 ? numbers : nil
        }
    }

    @Test(
        "changes outlive a restart, but neither another image nor the workload; volumes outlive the image",
        arguments: Effort.first(of: Setting.pairs))
    func changes(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            try await maker.add("one", config: ["config.volume=/own"])
            try await maker.add("two", more: "echo 2 >etc/two", config: ["config.volume=/own"])
            let file = try write(mesh, "image: one")
            let applied = try await mesh.host("mesh", "apply", file)
            #expect(applied.isSuccess && applied.output == "default/web: running\n", "\(applied)")
            #expect(try await runs(mesh) == [1, 1])
            #expect(try await mesh.host("mesh", "restart", "web").isSuccess)
            #expect(try await runs(mesh) == [2, 2])
            _ = try write(mesh, "image: two")
            #expect(try await mesh.host("mesh", "apply", file).isSuccess)
            #expect(try await runs(mesh) == [1, 3])
            // Another image of the same name.
            let third = try await maker.make("three", more: "echo 3 >etc/two", config: ["config.volume=/own"])
            #expect(try await mesh.host("mesh", "image", "import", third, "two").isSuccess)
            let other = try await mesh.host("mesh", "apply", file)
            #expect(other.output == "default/web: restarted, running\n", "\(other)")
            #expect(try await runs(mesh) == [1, 4])
            #expect(try await mesh.host("mesh", "rm", "web").isSuccess)
            try await eventually("the changes to be gone") {
                let left = FileManager.default.enumerator(atPath: mesh.state + "/images/changes")?
                    .compactMap { $0 as? String }.filter { $0.hasSuffix("/upper") || $0.hasPrefix("over-") }
                return left?.isEmpty == true
            }
            #expect(try await mesh.host("mesh", "apply", file).isSuccess)
            #expect(try await runs(mesh) == [1, 1])
            #expect(try await mesh.host("mesh", "rm", "web").isSuccess)

            _ = try write(mesh, "image: localhost:1/none")
            let none = try await mesh.host("mesh", "apply", file)
            #expect(none.ending == .exited(1) && none.error.contains("localhost:1"), "\(none)")
        }
    }
}
