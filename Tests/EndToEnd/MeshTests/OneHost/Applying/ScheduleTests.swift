// `schedule:`: programs that are started at their times.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct ScheduleTests {
    @Test("a program with a schedule runs at its times and on demand, and its next time is shown")
    func runs() async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            func config(_ schedule: String) throws -> String {
                try mesh.write(
                    """
                    mesh: 1
                    workload: job
                    datapath: \(mesh.datapath.rawValue)
                    command: [sh, -c, "echo run"]
                    schedule: \(schedule)

                    """, to: "job.yaml")
            }
            let file = try config("{at: \"0 3 1 1 *\", zone: Europe/Berlin}")
            let applied = try await mesh.host("mesh", "apply", file)
            #expect(
                applied.isSuccess && applied.output.hasPrefix("default/job: scheduled, next run in "),
                "\(applied)")
            let listed = try await mesh.host("mesh", "ps")
            #expect(listed.isSuccess && listed.output.contains("runs next"), "\(listed)")
            let now = try await mesh.host("mesh", "restart", "job")
            #expect(now.isSuccess, "\(now)")
            try await eventually("a run on demand") {
                try await mesh.host("mesh", "logs", "job").output == "run\n"
            }

            _ = try config("\"@every 1s\"")
            #expect(try await mesh.host("mesh", "apply", file).isSuccess)
            try await eventually("further runs") {
                try await mesh.host("mesh", "logs", "job").output.hasPrefix("run\nrun\nrun\n")
            }
            let wrong = try await mesh.host(
                "mesh", "apply", try config("{at: \"@daily\", zone: Europe/Berln}"))
            #expect(
                wrong.ending == .exited(2) && wrong.error.contains("did you mean Europe/Berlin?"), "\(wrong)")
            #expect(try await mesh.host("mesh", "rm", "job").isSuccess)
        }
    }
}
