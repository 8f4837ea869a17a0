import Primitives
import SeededInput
import Testing

@testable import Applications

@Suite struct UnitMutationTests {
    private static let seeds = [
        """
        [Unit]
        After=network.target db.service
        [Service]
        Type=forking
        User=ann
        Environment="A=1 2" B=%i
        EnvironmentFile=-/etc/default/demo
        ExecStartPre=-/bin/mkdir -p /run/%p ; /bin/true
        ExecStart=@/bin/a a ${A} $B 'c d' \\
          --e=\\x20%%
        RuntimeDirectory=demo:link
        LimitNOFILE=1K:infinity
        TimeoutStopSec=1min 30s
        PIDFile=a.pid
        [X-Mesh]
        serves=80
        """, "web: a --port $PORT\njob: b\n",
        "#!/bin/sh\n### BEGIN INIT INFO\n# Provides: a\n### END INIT INFO\n",
    ].map { Array($0.utf8) }

    /// An accepted unit has a command, and a refusal names a line that exists.
    private static let property: Mutations.Property = (
        "applications",
        { bytes in
            let text = String(decoding: bytes, as: UTF8.self)
            let lineCount = text.lines
                .count
            precondition(
                (SystemdEnvironmentFile.parseVariables(text) + ProcfileEnvFile.parseVariables(text))
                    .allSatisfy { $0.utf8.contains(61) })
            do throws(FileLineDiagnostic) {
                if SystemdServiceReader.isServiceUnit(text) {
                    let program = try SystemdServiceReader.parseUnit(
                        text, unit: "demo@1.service", directory: "/tmp", host: ServiceReaderTests.host(),
                        supervisorCommand: ["hold", "--"])
                    precondition(
                        !program.command.isEmpty && program.notes.allSatisfy { $0.line <= lineCount })
                } else if Procfile.looksLikeProcfile(text) {
                    let programs = try Procfile.parsePrograms(text, variables: [])
                    precondition(programs.allSatisfy { !$0.command.isEmpty })
                }
            } catch { precondition((1...max(1, lineCount)).contains(error.line)) }
        }
    )

    @Test("no damage to a file of another tool ends the process")
    func mutations() throws {
        try Mutations.check("applications", of: [UnitMutationTests.property], from: UnitMutationTests.seeds)
    }
}
