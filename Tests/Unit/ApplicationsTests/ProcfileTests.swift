import Testing

@testable import Applications

@Suite struct ProcfileTests {
    static let text = """
        # what runs
        web: gunicorn app:app --bind 0.0.0.0:$PORT
        job_worker: python3 worker.py

        """

    @Test("a Procfile is recognized by its common file names, or by its content")
    func names() {
        for name in ["Procfile", "/a/Procfile", "a/Procfile.dev", "procfile", "Procfile-web", "dev.Procfile"]
        {
            #expect(Procfile.hasProcfileName(name), "\(name)")
        }
        for name in ["settings.yaml", "Procfile.yaml", "procfile.yml", "Procfile/web.conf", "", "web"] {
            #expect(!Procfile.hasProcfileName(name), "\(name)")
        }
        #expect(
            Procfile.looksLikeProcfile(ProcfileTests.text)
                && !Procfile.looksLikeProcfile("mesh: 1\nworkload:\n"))
    }

    @Test("each line becomes a program, wherever the file was saved", arguments: ["\n", "\r\n", "\r"])
    func reads(_ end: String) throws {
        let text = ProcfileTests.text.split(separator: "\n", omittingEmptySubsequences: false).joined(
            separator: end)
        let programs = try Procfile.parsePrograms(text, variables: ["A=1"])
        #expect(
            programs.map(\.command) == [
                ["/bin/sh", "-c", "gunicorn app:app --bind 0.0.0.0:$PORT"], ["python3", "worker.py"],
            ])
        #expect(programs.map(\.environment) == [["PORT=5000", "A=1"], ["PORT=5100", "A=1"]])
        #expect(
            programs[0].settings.map { "\($0.key) \($0.value)" } == [
                "serves any", "accepts *", "publish 127.0.0.1:5000:5000", "calls job-worker",
            ])
        #expect(throws: FileLineDiagnostic.self) {
            try Procfile.parsePrograms("web: a\nnothing\n", variables: [])
        }
        #expect(throws: FileLineDiagnostic.self) { try Procfile.parsePrograms("# nothing\n", variables: []) }
    }

    @Test("a quote of a variable may span lines", arguments: ["\n", "\r\n"])
    func longValues(_ end: String) {
        let text = ["KEY=\"a", "b=", "c\"", "OPEN='x", "B='y'"].joined(separator: end)
        #expect(ProcfileEnvFile.parseVariables(text) == ["KEY=a\nb=\nc", "OPEN='x", "B=y"])
    }

    @Test("a unit's variables are read as systemd does", arguments: ["\n", "\r\n"])
    func environmentFile(_ end: String) {
        let lines = [
            "# A=0", #"ARGS="--one=1 \"#, #"  --two=2""#, #"B="a\nb\$" 'c\'"#, #"C = x\"#, "y # z  ", "words",
            "export D='1", "2'", "E=",
        ]
        #expect(
            SystemdEnvironmentFile.parseVariables(lines.joined(separator: end)) == [
                "ARGS=--one=1   --two=2", #"B=a\nb$c\"#, "C=xy # z", "D=1\n2", "E=",
            ])
    }

    @Test("variables are read with their quotes")
    func variables() {
        let text = "A=1\n# no\nexport B = \"x \\\"y\\\"\\n\"\nC='a # b'\nD=\n=no\n"
        #expect(ProcfileEnvFile.parseVariables(text) == ["A=1", "B=x \"y\"\n", "C=a # b", "D="])
        let noted = "A=\"x\"  # note\nB='a # b' # c\nC=a # b\nD=\"x\"#y\nE=\"a\\\"b\" # c\n"
        #expect(
            ProcfileEnvFile.parseVariables(noted) == [
                "A=x", "B=a # b", "C=a # b", "D=\"x\"#y", "E=a\"b",
            ])
    }
}
