import Testing

@testable import HostSupport

@Suite struct ExplainTests {
    private static let ids = ["default/client": "aaaaaaaaaaaaaaaa", "default/web": "bbbbbbbbbbbbbbbb"]

    /// Starts a sidecar that tells a configuration.
    private func start(
        _ name: String, _ mesh: FakeMesh, calls: String = "", egress: String = "", serves: String = "",
        accepts: String = "", isNamed: Bool = true, notAfter: String = "2099-01-01T00:00:00Z",
        epoch: Int = 0, instance: String? = nil,
        publishes: String = "", subscribes: String = ""
    ) {
        let workload = "default/\(name)"
        let id = instance ?? ExplainTests.ids[workload] ?? "cccccccccccccccc"
        let configuration = """
            {"config_path":null,"workload":"\(name)","namespace":"default","named":\(isNamed),"version":"1",
             "command":[],"user":"","serves":[\(serves)],"accepts":[\(accepts)],"calls":[\(calls)],
             "egress":[\(egress)],"publishes":[\(publishes)],"subscribes":[\(subscribes)],"datapath":"veth"}
            """
        let status = """
            {"workload":"\(workload)","instance":"\(id)","ready":true,
             "certificate":{"not_after":"\(notAfter)"},
             "policy_head":{"epoch":\(epoch),"hash":"\(String(repeating: "ab", count: 32))"}}
            """
        mesh.start(workload, instance: id, status: status, ["/config": .init(200, configuration)])
    }

    private static let port8080 = #"{"port":8080,"protocol":"tcp"}"#
    private static let fromClient = #"{"from":"default/client","ports":[]}"#

    private func web(_ mesh: FakeMesh) {
        start("web", mesh, serves: ExplainTests.port8080, accepts: ExplainTests.fromClient)
    }

    @Test("explain reports a call as allowed if both ends allow it, and names each end's rule")
    func allowed() throws {
        let mesh = FakeMesh()
        start("client", mesh, calls: #""default/api","default/web:8080""#)
        web(mesh)
        for to in ["web:8080", "default/web:8080/tcp", "web.mesh:8080", "web.default.mesh:8080"] {
            let answer = try mesh.answer("explain", "client", to)
            #expect(answer.exitCode == 0)
            #expect(
                answer.text == """
                    allowed: default/client may call default/web at 8080/tcp
                      the caller, default/client (aaaaaaaa), allows it by calls[1] default/web:8080
                      the callee, default/web (bbbbbbbb), allows it by accepts[0] default/client

                    """)
        }
    }

    @Test(
        "denied by either end, with the reason",
        arguments: [
            ("client", "web:9090", "not in serves"), ("client", "web:8080/udp", "not in serves"),
            ("client", "api:80", "no rule in calls"), ("stranger", "web:8080", "no rule in accepts"),
        ])
    func denied(_ from: String, _ to: String, _ rule: String) throws {
        let mesh = FakeMesh()
        start("client", mesh, calls: #""default/web""#)
        start("stranger", mesh, calls: #""default/web""#, instance: "dddddddddddddddd")
        web(mesh)
        let answer = try mesh.answer("explain", from, to)
        #expect(answer.exitCode == 3)
        #expect(answer.text.contains("denies it (policy): \(rule)"), "\(answer.text)")
    }

    @Test("certificates and policy heads are part of the decision")
    func standing() throws {
        for (notAfter, epoch, rule) in [
            ("2001-01-01T00:00:00Z", 0, "own certificate has ended"),
            ("2099-01-01T00:00:00Z", 1, "policy heads differ"),
        ] {
            let mesh = FakeMesh()
            start("client", mesh, calls: #""default/web""#, notAfter: notAfter, epoch: epoch)
            web(mesh)
            let answer = try mesh.answer("explain", "client", "web:8080")
            #expect(answer.exitCode == 3 && answer.text.contains(rule), "\(answer.text)")
        }
    }

    @Test("explain reports who may receive a channel, and which end decides")
    func channels() throws {
        let mesh = FakeMesh()
        start("client", mesh, publishes: #""orders.*","news@web""#)
        start("web", mesh, subscribes: #""orders.new""#)
        start("db", mesh, instance: "dddddddddddddddd")
        let answer = try mesh.answer("explain", "client", "channel:orders.new")
        #expect(
            answer.text == """
                allowed: default/client may publish orders.new to default/web
                  the publisher, default/client (aaaaaaaa), allows it by publishes[0] orders.*
                  the subscriber, default/web (bbbbbbbb), allows it by subscribes[0] orders.new

                """)
        for (to, exitCode, text) in [
            ("channel:orders.old", 3, "denies it (policy): no rule in subscribes"),
            ("channel:news@web", 3, "allows it by publishes[1] news@default/web"),
            ("channel:orders.new@db", 3, "may not publish orders.new to default/db"),
            ("channel:orders.new@nobody", 1, "default/nobody isn't running here"),
        ] {
            let answer = try mesh.answer("explain", "client", to)
            #expect(answer.exitCode == exitCode && answer.text.contains(text), "\(answer.text)")
        }
        let json = try mesh.answer("explain", "client", "channel:orders.new", "--json").text
        #expect(json.contains(#""channel":"orders.new""#), "\(json)")
        for wrong in ["channel:", "channel:@web", "channel:a@", "channel:a@b/c/d", "channel:a@client"] {
            #expect(throws: CommandError.self, "\(wrong)") { try mesh.answer("explain", "client", wrong) }
        }
        // A workload may have that name.
        #expect(
            try mesh.answer("explain", "client", "channel:80").text.contains("call default/channel at 80"))
    }

    @Test("an end that doesn't run leaves it unknown, unless the other end denies it")
    func unknown() throws {
        let mesh = FakeMesh()
        web(mesh)
        let half = try mesh.answer("explain", "client", "web:8080")
        #expect(half.exitCode == 1 && half.text.hasPrefix("unknown: "))
        #expect(half.text.contains("default/client isn't running here"))
        #expect(half.text.contains("allows it by accepts[0] default/client"))
        #expect(try mesh.answer("explain", "nobody", "web:8080").exitCode == 3)
        #expect(try mesh.answer("explain", "a", "b:1", "--json").exitCode == 1)
    }

    @Test("a workload without a name serves nobody, and one instance that allows is enough")
    func instances() throws {
        let mesh = FakeMesh()
        start("client", mesh, calls: #""default/web""#)
        web(mesh)
        start(
            "web", mesh, serves: ExplainTests.port8080, accepts: ExplainTests.fromClient, isNamed: false,
            instance: "eeeeeeeeeeeeeeee")
        let answer = try mesh.answer("explain", "client", "web:8080")
        #expect(answer.exitCode == 0 && answer.text.hasPrefix("allowed: "), "\(answer.text)")
        #expect(answer.text.contains("(eeeeeeee), denies it (policy): workload has no name"))
        #expect(answer.text.contains("the callee's instances differ: calls go to one that allows them"))
    }

    @Test("an instance that says nothing beside one that allows leaves it unknown")
    func silent() throws {
        let mesh = FakeMesh()
        start("client", mesh, calls: #""default/web""#)
        web(mesh)
        #expect(try mesh.answer("explain", "client", "web:8080").exitCode == 0)
        mesh.start("default/web", instance: "eeeeeeeeeeeeeeee")
        let answer = try mesh.answer("explain", "client", "web:8080")
        #expect(
            answer.exitCode == 1 && answer.text.contains("default/web (eeeeeeee) isn't"), "\(answer.text)")
    }

    @Test("explain decides an outside destination by the egress rules alone")
    func egress() throws {
        let mesh = FakeMesh()
        start("client", mesh, egress: #""example.com:443","192.0.2.7:53","2001:db8::1:443""#)
        let answer = try mesh.answer("explain", "client", "Example.com:443")
        #expect(answer.exitCode == 0 && answer.text.contains("allows it by egress example.com:443"))
        let ipv6 = try mesh.answer("explain", "client", "[2001:db8::1]:443")
        #expect(ipv6.exitCode == 3 && ipv6.text.contains("only IPv4 leaves the mesh"))
        for to in ["example.com:80", "example.org:443", "192.0.2.8:53"] {
            let refused = try mesh.answer("explain", "client", to)
            #expect(refused.exitCode == 3 && refused.text.contains("no rule in egress"))
        }
    }

    @Test("public, lan and networks are explained by their own line")
    func networks() throws {
        let mesh = FakeMesh()
        start("client", mesh, egress: #""public:443","198.51.100.0/24:53","example.com:8000-8100""#)
        for (to, rule) in [
            ("example.org:443", "public:443"), ("192.0.2.8:443", "public:443"),
            ("198.51.100.7:53", "198.51.100.0/24:53"), ("example.com:8080", "example.com:8000-8100"),
        ] {
            let answer = try mesh.answer("explain", "client", to)
            #expect(answer.exitCode == 0 && answer.text.contains("by egress \(rule)\n"), "\(answer.text)")
        }
        for to in ["example.org:80", "127.0.0.1:443", "169.254.169.254:443", "198.51.100.7:54"] {
            #expect(try mesh.answer("explain", "client", to).exitCode == 3)
        }
    }

    @Test("JSON says the verdict, and each end's rule")
    func json() throws {
        let mesh = FakeMesh()
        start("client", mesh)
        web(mesh)
        let answer = try mesh.answer("explain", "client", "web:8080", "--json")
        let json = try #require(JSON(parsing: Array(answer.text.utf8)))
        #expect(json["verdict"].text == "denied")
        #expect(json["ends"].list.map { $0["allowed"].bool } == [false, true])
        #expect(json["ends"].list.first?["reason"].text == "policy")
    }

    @Test(
        "an invalid name or TO:PORT argument is a usage error",
        arguments: ["web", "web:0", "web:x", "a/b/c/d:1", "x.y.z.mesh:1"])
    func wrong(_ to: String) {
        let mesh = FakeMesh()
        #expect(
            #expect(throws: CommandError.self) { try mesh.answer("explain", "client", to) }?.exitCode == 64)
        #expect(
            #expect(throws: CommandError.self) { try mesh.answer("explain", "x_", "web:1") }?.exitCode == 64)
    }
}
