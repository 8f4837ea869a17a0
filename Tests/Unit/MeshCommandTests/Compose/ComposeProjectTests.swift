import Applications
import Identity
import Primitives
import Testing
import Workloads

/// Several files as one: overrides, `include`, `extends`, anchors and variables.
@Suite struct ComposeProjectTests {
    @Test("a later file overrides an earlier one, key by key")
    func overrides() throws {
        let plan = try ComposeFiles.plan(
            [
                "compose.yaml": """
                services:
                  web:
                    image: a:1
                    command: [x, y]
                    environment: [A=1, B=2]
                    ports: ["80:80"]
                    volumes: ["./a:/a", "./b:/b"]
                    labels: {x: y}
                    healthcheck: {test: [CMD, x], interval: 5s}
                """,
                "more.yaml": """
                services:
                  web:
                    image: a:2
                    command: z
                    environment: {B: 3}
                    ports: !override ["81:80"]
                    volumes: ["./c:/a"]
                    labels: !reset {}
                    healthcheck: {test: y}
                """,
            ], ["compose.yaml", "more.yaml"])
        let web = try #require(plan.configuration("web"))
        #expect(web.image.name == "a:2" && web.command == ["z"] && web.image.environment == ["A=1", "B=3"])
        #expect(web.publish.map(\.spelling) == ["81:80"])
        #expect(web.image.volumes.map(\.spelling) == ["/srv/shop/c:/a", "/srv/shop/b:/b"])
        #expect(web.health?.test == .command(["/bin/sh", "-c", "y"]) && web.health?.interval == .seconds(5))
        #expect(plan.fate("services.web.labels") == nil)
    }

    @Test("services extend others, and projects include others, each with paths from its own directory")
    func parts() throws {
        let plan = try ComposeFiles.plan(
            [
                "compose.yaml": """
                include: [{path: part/db.yaml, env_file: part/db.env}]
                services:
                  web: {extends: {file: base/web.yaml, service: base}, environment: {A: "2"}}
                """,
                "part/db.yaml": "services: {db: {image: \"pg:$VERSION\", volumes: [\"./d:/d\"]}}",
                "part/db.env": "VERSION=16",
                "base/web.yaml": """
                services:
                  base: {extends: root, environment: {A: "1", B: "1"}}
                  root: {image: a, volumes: ["./w:/w"]}
                """,
            ])
        #expect(plan.refusals == [])
        #expect(plan.configuration("db")?.image.name == "pg:16")
        #expect(plan.configuration("db")?.image.volumes.map(\.spelling) == ["/srv/shop/part/d:/d"])
        #expect(plan.configuration("web")?.image.environment == ["A=2", "B=1"])
        #expect(plan.configuration("web")?.image.volumes.map(\.spelling) == ["/srv/shop/base/w:/w"])
    }

    @Test(
        "files that lead to themselves, or nowhere, are refused at their line",
        arguments: [
            ("services: {a: {extends: b}, b: {extends: a}}", "extends itself"),
            ("services: {a: {extends: a}}", "extends itself"),
            ("services: {a: {extends: x}}", "no service \"x\""),
            ("include: [compose.yaml]\nservices: {a: {image: x}}", "includes itself"),
            ("services: {a: {extends: {file: no.yaml, service: a}}}", "can't be read"),
            ("services: {a: {image: \"${X:?say it}\"}}", "say it"), ("- a", "a list"), ("", "empty"),
            ("services:\n\tweb: x", "tab"), ("services: {a: *x}", "no anchor"),
            ("a: 1\n---\n- b", "a list"),
        ])
    func circles(text: String, words: String) {
        let error = #expect(throws: FileLineDiagnostic.self) { try ComposeFiles.plan(text) }
        #expect(error.map { "\($0.error)".contains(words) } == true, "\(String(describing: error))")
    }

    @Test("a file adds to what it includes, extends it, and may reach a file by two ways")
    func inclusions() throws {
        let plan = try ComposeFiles.plan([
            "compose.yaml": """
            include: [a.yaml, b.yaml]
            services: {db: {ports: ["5432:5432"]}, copy: {extends: db, ports: !reset []}}
            ---
            services: {db: {command: }}
            """,
            "a.yaml": "include: [c.yaml]", "b.yaml": "include: [c.yaml]",
            "c.yaml": "services: {db: {image: pg, command: x, volumes: [/data]}}",
        ])
        #expect(plan.refusals == [])
        let db = try #require(plan.configuration("db"))
        let copy = try #require(plan.configuration("copy"))
        #expect(db.publish.map(\.spelling) == ["5432"] && db.command == [] && db.image.volumes.count == 1)
        #expect(copy.image.name == "pg:latest" && copy.publish == [] && copy.command == ["x"])
    }

    @Test("the steps of pre_start run one after the other, between the service's needs and the service")
    func steps() throws {
        let plan = try ComposeFiles.plan(
            """
            services:
              db: {image: db}
              web:
                image: web
                user: "7"
                depends_on: [db]
                environment: {A: a, B: b}
                volumes: [/data]
                ports: ["80:80"]
                pre_start: [{command: migrate, environment: [B=c]}, {image: tools, command: [chown]}]
            """)
        let all = plan.workloads.map(\.configuration)
        try #require(all.map(\.workload.name) == ["db", "web-pre-start-1", "web-pre-start-2", "web"])
        #expect(
            all.map { $0.needs.map(\.condition) } == [
                [], [.started], [.started, .completed], [.started, .completed, .completed],
            ])
        #expect(
            all[1].image.environment == ["A=a", "B=c"] && all[1].user == .named("7") && all[1].publish == [])
        #expect(all[2].image.name == "tools:latest" && all[2].user == .automatic)
        #expect(all[2].image.volumes.map(\.spelling) == ["web_data:/data"])
    }

    @Test("a port of a range is none that the project names")
    func ranges() throws {
        let plan = try ComposeFiles.plan(
            "services: {a: {image: a, ports: ['8000-8010:80', '8001:81']}, b: {image: b, ports: ['8000:80']}}"
        )
        #expect(plan.configuration("a")?.publish.map(\.spelling) == ["8002:80", "8001:81"])
    }

    @Test("anchors and merge keys are resolved, and a bomb is refused")
    func anchors() throws {
        let plan = try ComposeFiles.plan(
            """
            x-base: &base {image: a, restart: always}
            x-more: &more {restart: "no", user: root}
            services:
              a: {<<: *base}
              b: {<<: [*base, *more], image: b}
            """)
        #expect(plan.configuration("a")?.restart == .always)
        #expect(
            plan.configuration("b")?.image.name == "b:latest" && plan.configuration("b")?.restart == .always)
        #expect(plan.configuration("b")?.user == .root)
        var bomb = "x-0: &a0 [1, 2, 3, 4, 5, 6, 7, 8, 9]\n"
        for level in 1...12 {
            let aliases = String(repeating: "*a\(level - 1), ", count: 9)
            bomb += "x-\(level): &a\(level) [\(aliases)]\n"
        }
        let error = #expect(throws: FileLineDiagnostic.self) {
            try ComposeFiles.plan(bomb + "services: {a: {image: a}}")
        }
        #expect(error?.error.what.contains("\(Limits.composeValuesMaximum) values") == true)
        let key = #expect(throws: FileLineDiagnostic.self) { try ComposeFiles.plan(bomb + "? *a12\n: 1\n") }
        #expect(key?.error.what.contains("complex keys are not allowed") == true)
    }

    @Test("a project is called as it says, as COMPOSE_PROJECT_NAME says, or as its directory is")
    func names() throws {
        let file = [
            "compose.yaml": "name: \"${N:-a}_b\"\nservices: {web: {image: \"$COMPOSE_PROJECT_NAME\"}}"
        ]
        #expect(try ComposeFiles.plan(file).workloads[0].configuration.workload.namespace == "a-b")
        #expect(try ComposeFiles.plan(file).workloads[0].configuration.image.name == "a_b:latest")
        let dotted = try ComposeFiles.plan(
            """
            name: My.App
            services: {web: {image: $COMPOSE_PROJECT_NAME, volumes: ["data:/d"]}}
            volumes: {data: {name: "${COMPOSE_PROJECT_NAME}-d"}}
            """
        ).workloads[0].configuration
        #expect(
            dotted.image.name == "myapp:latest" && dotted.image.volumes.map(\.spelling) == ["My.App-d:/d"])
        let given = ["COMPOSE_PROJECT_NAME": "given"]
        #expect(try ComposeFiles.plan(file, variables: given).namespace == "given")
        #expect(try ComposeFiles.plan("services: {web: {image: a}}").namespace == "shop")
    }

    @Test("profiles choose services, and what they need has to be chosen, too")
    func profiles() throws {
        let file = [
            "compose.yaml": "services: {a: {image: a, profiles: [x]}, b: {image: b, depends_on: [a]}}"
        ]
        #expect(
            try ComposeFiles.plan(file).refusals.first?.contains("enable a profile with --profile") == true)
        for profiles in [["x"], ["*"]] as [Set<String>] {
            #expect(try ComposeFiles.plan(file, profiles: profiles).workloads.count == 2)
        }
    }
}
