import Applications
import Testing
import Workloads

@testable import ConfigFiles
@testable import Deployments
@testable import HostClient
@testable import HostSupport

@Suite("Settings without effect")
struct IgnoredSettingTests {
    private func ignored(_ files: [String: String], _ paths: [String] = ["compose.yaml"]) throws -> [String] {
        let plan = try ComposeFiles.plan(files, paths)
        #expect(plan.refusals == [] && !plan.workloads.isEmpty)
        return plan.findings.filter { if case .ignored = $0.fate { true } else { false } }.map(\.key)
    }

    @Test(
        "a misplaced, misspelt or malformed x-mesh in a service is named, and the file still runs",
        arguments: [
            ("x-Mesh: {copies: 2}", "x-Mesh"), ("x-mseh: {copies: 2}", "x-mseh"),
            ("x-mash: {egress: none}", "x-mash"),
            ("x-mehs2: {backup: {to: /b}}", "x-mehs2"), ("x-mesh.copies: 2", "x-mesh.copies"),
            ("x-mesh: 'copies:2'", "x-mesh"), ("deploy: {x-mesh: {copies: 2}}", "deploy.x-mesh"),
            ("labels: [x-mesh.copies=2]", "labels.x-mesh.copies"),
            ("logging: {options: {x-mesh: {copies: 2}}}", "logging.options.x-mesh"),
            ("volumes: [{type: volume, target: /d, x-mesh: {copies: 2}}]", "volumes.x-mesh"),
        ])
    func inService(_ line: String, _ key: String) throws {
        #expect(
            try ignored(["compose.yaml": "services:\n  db:\n    image: a\n    \(line)\n"]) == [
                "services.db." + key
            ])
    }

    @Test(
        "an ineffective x-mesh is reported at the top level, on a volume or network, in an override or in an include"
    )
    func elsewhere() throws {
        let db = "services: {db: {image: a}}\n"
        let own = "x-mesh: {copies: 2, egress: none}"
        #expect(
            try ignored([
                "compose.yaml": db + "\(own)\nvolumes: {data: {\(own)}}\nnetworks: {net: {\(own)}}\n"
            ])
                == ["x-mesh", "volumes.data.x-mesh", "networks.net.x-mesh"])
        #expect(
            try ignored(["compose.yaml": db, "more.yaml": own], ["compose.yaml", "more.yaml"]) == ["x-mesh"])
        #expect(try ignored(["compose.yaml": "include: [part.yaml]\n", "part.yaml": db + own]) == ["x-mesh"])
    }

    @Test(
        "a misspelt protection key at the top or on a volume is refused",
        arguments: [
            ("copis: 2", "copies"), ("copy: 2", "copies"), ("Copies: 2", "copies"), ("copies:2", "copies"),
            ("take-over: yes", "takeover"), ("backups: {to: /b}", "backup"),
        ])
    func misspelt(_ setting: String, _ meant: String) throws {
        for line in ["x-mesh: {\(setting)}", "volumes: {data: {x-mesh: {pause: 2s, \(setting)}}}"] {
            let plan = try ComposeFiles.plan(
                ["compose.yaml": "services: {db: {image: a}}\n\(line)\n"], ["compose.yaml"])
            let fixes = plan.findings.compactMap {
                if case .refused(_, let fix) = $0.fate { fix } else { nil }
            }
            #expect(fixes == ["did you mean \(meant)?"], "\(line)")
        }
        #expect(
            try ignored(["compose.yaml": "services: {db: {image: a}}\nx-mesh: {owner: ops}\n"]) == ["x-mesh"])
    }

    @Test("the protection at the top, or on a volume, holds for each service that states none")
    func defaults() throws {
        let text = """
            x-mesh: {copies: 2, backup: {to: /b}, scratch: [./cache]}
            services:
              db: {image: a, volumes: ['data:/d']}
              web: {image: a, volumes: ['./cache/:/c', './www:/w'], x-mesh: {copies: 1}}
              job: {image: a}
            volumes: {data: {x-mesh: {copies: 3}}}
            """
        #expect(try ignored(["compose.yaml": text]) == [])
        let workloads = try ComposeFiles.plan(["compose.yaml": text], ["compose.yaml"]).workloads
        let data = workloads.map(\.configuration.placement.data)
        #expect(data.map(\.copies) == [3, 1, 2] && data.allSatisfy { $0.backup?.repository == "/b" })
        #expect(
            data.map(\.exceptions.scratch) == [[], ["/c"], []] && workloads[1].inheritedKeys == ["backup"])
        let unmatched = try ComposeFiles.plan(
            ["compose.yaml": text.replacing("[./cache]", with: "[./cash]")], ["compose.yaml"])
        #expect(unmatched.findings.filter(\.isRefusal).map(\.key) == ["x-mesh.scratch"])
    }

    @Test("anchors that services use, secrets' commands and other tools' extensions are left alone")
    func lawful() throws {
        let text = """
            x-mesh: &own
              copies: 2
            x-defaults: &defaults {image: a, x-mesh: {egress: none}}
            x-meta: {version: 1}
            services:
              db: {image: a, x-mesh: *own, x-test: {command: true}, secrets: [key]}
              web: {<<: *defaults}
              empty: {image: a, x-mesh: }
            secrets: {key: {x-mesh: {command: pass show key}}}
            """
        #expect(try ignored(["compose.yaml": text]) == [])
    }

    @Test(
        "copies, backups and takeovers name each kind of data that they miss",
        arguments: [
            ("volumes: ['data:/d']\ncopies: 2", ""), ("volumes: ['/srv/d:/d']", ""),
            ("volumes: ['data:/d', '/srv/d:/e:ro', '/dev/dri:/dev/dri', '/etc/localtime:/l']\ncopies: 2", ""),
            (
                "volumes: ['data:/d', '/run/media/d:/e']\ncopies: 2",
                "copies has no effect on the host's /run/media/d"
            ),
            (
                "volumes: ['/srv/d:/d']\ncopies: 2\nbackup: {to: /b}",
                "copies and backup have no effect on the host's /srv/d"
            ),
            ("takeover: yes", "takeover has no effect without a mount that holds data"),
            (
                "volumes: ['data:/d']\ninstances: each-host\nbackup: {to: /b}",
                "backup has no effect on a service that runs on each host"
            ),
        ])
    func gaps(_ lines: String, _ expected: String) throws {
        #expect(try gaps([lines]) == (expected.isEmpty ? [] : ["default/w0: " + expected]))
    }

    @Test("services that are tied by a volume can't have two places")
    func twoPlaces() throws {
        let places = ["/a", "/a", "/b"].map { "volumes: ['data:/d']\nbackup: {to: \($0)}" }
        #expect(try gaps([places[0], places[1]]) == [] && gaps([places[0], places[2]]).count == 1)
    }

    private func gaps(_ configs: [String]) throws -> [String] {
        let workloads = try configs.enumerated().map { number, lines in
            let text = "mesh: 1\nworkload: w\(number)\nimage: no-such-image\n\(lines)\n"
            let compiled = try ConfigurationCompiler.compile(Array(text.utf8), file: "w.yaml")
            return WorkloadToApply(compiled.configuration, source: "/w.yaml", directory: "/")
        }
        return DataProtectionChecks.ineffectiveSettings(in: workloads, isInDomain: true, paths: .current())
            .values
            .joined().map(
                \.what)
    }
}
