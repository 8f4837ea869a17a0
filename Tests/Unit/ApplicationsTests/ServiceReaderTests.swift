import Primitives
import Testing
import Workloads

@testable import Applications

@Suite struct ServiceReaderTests {
    static func host(user: UInt32 = 0, _ files: [String: String] = [:]) -> ImportHostEnvironment {
        ImportHostEnvironment(
            hostName: "box.example", userName: user == 0 ? "root" : "ann", userID: user,
            home: user == 0 ? "/root" : "/srv/ann", read: { files[$0].map { Array($0.utf8) } },
            list: { directory in
                files.keys.filter { $0.hasPrefix(directory + "/") }.map {
                    String($0.dropFirst(directory.count + 1))
                }
            })
    }

    static func read(
        _ service: String, unit: String = "demo.service", host: ImportHostEnvironment = host()
    ) throws(FileLineDiagnostic) -> ImportedProgram {
        try SystemdServiceReader.parseUnit(
            "[Service]\n" + service, unit: unit, directory: "/etc/systemd/system", host: host,
            supervisorCommand: ["hold", "--"])
    }

    @Test("a command has its prefixes, quotes, specifiers and variables read as systemd reads them")
    func commands() throws {
        let program = try ServiceReaderTests.read(
            """
            Environment="OPTIONS=-l 127.0.0.1 -v" NAME=x
            EnvironmentFile=-/etc/default/none
            EnvironmentFile=/etc/default/demo
            ExecStartPre=-/bin/mkdir -p /run/%p
            ExecStartPre=+/bin/chown root /run/%N ; /bin/true
            ExecStartPost=/bin/touch /run/%p/begun
            ExecStart=/usr/bin/demo $OPTIONS --name=${NAME} --instance %i '--text=a "b"' \\
              # a comment between the parts
              --percent=100%% $EMPTY
            """,
            unit: "demo@15-main.service", host: ServiceReaderTests.host(["/etc/default/demo": "NAME='y z'\n"])
        )
        #expect(
            program.command == [
                "/usr/bin/demo", "-l", "127.0.0.1", "-v", "--name=y z", "--instance", "15-main",
                "--text=a \"b\"", "--percent=100%",
            ])
        #expect(
            program.preparation.steps == [
                .init(words: ["/bin/mkdir", "-p", "/run/demo"], mayFail: true, isPrivileged: false),
                .init(
                    words: ["/bin/chown", "root", "/run/demo@15-main"], mayFail: false, isPrivileged: true),
                .init(words: ["/bin/true"], mayFail: false, isPrivileged: false),
            ])
        #expect(program.preparation.laterSteps.map(\.words) == [["/bin/touch", "/run/demo/begun"]])
        #expect(program.environment.contains("NAME=y z") && program.notes.isEmpty)
        #expect(program.restart == .onFailure && program.directory == "/")
        let literal = try ServiceReaderTests.read(
            "ExecStart=/bin/find -exec x {} \\; ';'\nTimeoutStopSec=4294967295h")
        #expect(literal.command == ["/bin/find", "-exec", "x", "{}", ";", ";"])
        #expect(literal.timeout == .seconds(365 * 86_400))
        #expect(
            try ServiceReaderTests.read("ExecStart=/bin/a %i", unit: "a@b\\x2dc.service").command.last
                == "b\\x2dc")
        #expect(try ServiceReaderTests.read("ExecStart=/bin/a\nRestart=no").restart == .never)
        #expect(try ServiceReaderTests.read("ExecStart=/bin/a\nType=oneshot").restart == .never)
    }

    @Test("user, directories, limits, timeout and restart come along")
    func surroundings() throws {
        let program = try ServiceReaderTests.read(
            """
            Type=notify
            User=redis
            RuntimeDirectory=redis
            RuntimeDirectoryMode=2755
            UMask=007
            LimitNOFILE=65535
            LimitCORE=1K:infinity
            TimeoutStopSec=1min 30s
            Restart=on-abnormal
            ExecStart=/usr/bin/redis-server
            """)
        #expect(program.user == "redis" && program.preparation.user == "redis")
        #expect(program.preparation.directories == [.init(path: "/run/redis", mode: 0o2755)])
        #expect(
            program.environment == [
                "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
                "RUNTIME_DIRECTORY=/run/redis",
            ])
        #expect(
            program.preparation.limits == [
                .init(resource: 4, soft: 1024, hard: .max), .init(resource: 7, soft: 65535, hard: 65535),
            ])
        #expect(program.preparation.umask == 7 && program.timeout == .seconds(90))
        #expect(program.restart == .onFailure)
    }

    @Test("a forking service runs under hold, and unsupported settings are noted with their lines")
    func notes() throws {
        let program = try ServiceReaderTests.read(
            """
            Type=forking
            ProtectSystem=full
            User=www-data
            ExecStart=/usr/sbin/nginx
            ExecStop=/bin/stop
            Surprise=1
            """, host: ServiceReaderTests.host(user: 1000))
        #expect(program.command == ["hold", "--", "/usr/sbin/nginx"] && program.user == nil)
        #expect(program.notes.map(\.line).sorted() == [3, 4, 6, 7])
        #expect(program.notes.contains { $0.error.what.contains("User=www-data") })
    }

    @Test("mesh's own keys stand in a section that systemd passes over")
    func settings() throws {
        let program = try ServiceReaderTests.read(
            "ExecStart=/bin/a\n[X-Mesh]\naccepts=client:80\negress=a.example:443")
        #expect(program.settings.map(\.key) == ["accepts", "egress", "serves"])
        let open = try ServiceReaderTests.read("ExecStart=/bin/a").settings
        #expect(open.map { "\($0.key)=\($0.value)" } == ["serves=any", "accepts=*"])
    }

    @Test("drop-ins add to a unit as systemd reads them, and what is wrong there is said of them")
    func dropIns() throws {
        let files = [
            "/lib/systemd/system/demo@.service.d/20-run.conf": "[Service]\nExecStart=/bin/never",
            "/etc/systemd/system/demo@.service.d/20-run.conf": "[Service]\nExecStart=\nExecStart=/bin/b %i",
            "/etc/systemd/system/demo@1.service.d/30-mesh.conf": "[X-Mesh]\nserves=80\n",
            "/etc/systemd/system/demo@1.service.d/40-no.conf.off": "nonsense",
        ]
        let program = try ServiceReaderTests.read(
            "ExecStart=/bin/a", unit: "demo@1.service", host: ServiceReaderTests.host(files))
        #expect(program.command == ["/bin/b", "1"])
        #expect(program.settings.map(\.value) == ["80", "*"])

        let wrong = ["/etc/systemd/system/demo.service.d/override.conf": "[Service]\n\nUMask=many"]
        let note = #expect(throws: FileLineDiagnostic.self) {
            try ServiceReaderTests.read("ExecStart=/bin/a", host: ServiceReaderTests.host(wrong))
        }
        #expect(note?.file == wrong.keys.first && note?.line == 3)
    }

    @Test(
        "a unit reads the same however it was saved",
        arguments: [
            { $0.replacing("\n", with: "\r\n") }, { $0.replacing("\n", with: "\r") },
            { $0.replacing("=", with: " = ") }, { $0.replacing("\n", with: "  \n\n") },
            { $0.replacing("[Service]", with: "[service]").replacing("ExecStart", with: "execstart") },
            {
                "# /lib/systemd/system/demo.service\n" + $0
                    + "\n\n# /etc/systemd/system/demo.service.d/a.conf\n"
            },
        ] as [@Sendable (String) -> String])
    func saved(_ change: @Sendable (String) -> String) throws {
        let text =
            "[Unit]\nDescription=Déjà vu\n[Service]\nExecStart=/bin/a -b \"c  d\"\nUser=ann\n[X-Mesh]\nserves=80"
        func read(_ text: String, _ name: String) throws -> ImportedProgram {
            #expect(SystemdServiceReader.isServiceUnit(text))
            return try SystemdServiceReader.parseUnit(
                text, unit: name, directory: "/tmp", host: ServiceReaderTests.host(), supervisorCommand: [])
        }
        let clean = try read(text, "demo.service")
        #expect(clean.command == ["/bin/a", "-b", "c  d"])
        let changed = change(text)
        let other = try read(changed, changed.hasPrefix("# /") ? "saved.txt" : "demo.service")
        #expect(other.name == "demo" && other.command == clean.command && other.user == "ann")
        #expect(other.settings.map(\.value) == ["80", "*"])
    }

    @Test("user=root in [X-Mesh] leaves the program its user, in a workload that knows all of them")
    func userInside() throws {
        let files = [
            "/etc/passwd": "root:x:0:0:root:/root:/bin/sh\nmysql:x:101:102:,,,:/var/lib/mysql:/bin/false\n"
        ]
        let program = try ServiceReaderTests.read(
            "User=mysql\nExecStart=/bin/a b\n[X-Mesh]\nuser=root", host: ServiceReaderTests.host(files))
        #expect(
            program.command == [
                "/usr/bin/setpriv", "--reuid=mysql", "--regid=102", "--init-groups", "--", "/bin/a", "b",
            ])
        #expect(program.user == nil && program.environment.contains("HOME=/var/lib/mysql"))
        #expect(program.preparation.user == "mysql")
    }

    @Test("the file of a former process id goes before each start")
    func formerIDs() throws {
        let program = try ServiceReaderTests.read(
            "PIDFile=demo/a.pid\nPermissionsStartOnly=yes\nUser=ann\nExecStartPre=/bin/b\nExecStart=/bin/a")
        #expect(
            program.preparation.steps == [
                .init(words: ["/bin/rm", "-f", "/run/demo/a.pid"], mayFail: true, isPrivileged: true),
                .init(words: ["/bin/b"], mayFail: false, isPrivileged: true),
            ])
    }

    @Test("a script of /etc/init.d is held, and doesn't hand its order on to systemd")
    func initScript() {
        let text = "#!/bin/sh\n### BEGIN INIT INFO\n# Provides: exim4\n### END INIT INFO\n"
        #expect(InitScript.isInitScript(text) && !InitScript.isInitScript("#!/bin/sh\necho"))
        let program = InitScript.makeProgram(
            path: "/etc/init.d/exim4", host: ServiceReaderTests.host(), supervisorCommand: ["hold", "--"])
        #expect(program.name == "exim4" && program.command == ["hold", "--", "/etc/init.d/exim4", "start"])
        #expect(program.environment.contains("SYSTEMCTL_SKIP_REDIRECT=1") && program.notes.isEmpty)
    }

    @Test("an umbrella unit gets a note that names its instances, and ordering after a target gets none")
    func others() throws {
        let note = try ServiceReaderTests.read(
            "Type=oneshot\nExecStart=/bin/true", unit: "postgresql.service"
        ).notes
        #expect(note.map(\.line) == [3] && note[0].error.fix.contains("postgresql@INSTANCE.service"))
        let ordered = try ServiceReaderTests.read(
            "ExecStart=/bin/a\n[Unit]\nAfter=network.target\nWants=db.service")
        #expect(ordered.notes.map(\.line) == [5])
    }

    @Test(
        "an error in a unit file names its line",
        arguments: [
            ("Type=simple", 1), ("ExecStart=/bin/a %y", 2), ("ExecStart=/bin/a\nLimitNOFILE=many", 3),
            ("ExecStart=/bin/a\nnonsense", 3), ("EnvironmentFile=/none\nExecStart=/bin/a", 2),
            ("ExecStart=/bin/a\nWorkingDirectory=sub", 3),
        ])
    func wrong(_ text: String, _ line: Int) {
        let note = #expect(throws: FileLineDiagnostic.self) { try ServiceReaderTests.read(text) }
        #expect(note?.line == line)
    }
}
