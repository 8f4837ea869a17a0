import Foundation
import Testing

@Suite("Documents")
struct DocumentTests {
    @Test(
        "the README, the licence and the other standard project files exist",
        arguments: [
            "README.md", "LICENSE", "SECURITY.md", "CHANGELOG.md", "Makefile", ".ci/run",
            "docs/internals/architecture.md", "docs/internals/dependencies.md",
        ])
    func exists(path: String) {
        #expect(SourceTree.text(of: path)?.isEmpty == false, "\(path) is missing or empty")
    }

    @Test(
        "every package that is built upon has its reasons in docs/internals/dependencies.md, with its version"
    )
    func dependenciesAreExplained() throws {
        let manifest = try #require(SourceTree.text(of: "Package.swift"))
        let reasons = try #require(SourceTree.text(of: "docs/internals/dependencies.md"))
        let packages = manifest.matches(of: /url: "[^"]*\/([^"\/]+)", exact: "([^"]+)"/)
        #expect(packages.count == manifest.ranges(of: ".package(url:").count, "pin every package exactly")
        for package in packages {
            let line = reasons.split(separator: "\n").first {
                $0.contains(package.output.1) && $0.contains(package.output.2)
            }
            #expect(line != nil, "\(package.output.1) \(package.output.2) is not explained")
        }
        for library in ["libsodium", "libslirp", "libnl-route-3", "libcrypto"] {
            #expect(reasons.contains(library), "\(library) is not explained")
        }
    }

    @Test("the manual's index links every page, and the README links the index")
    func documentsAreLinked() throws {
        let index = try #require(SourceTree.text(of: "docs/README.md"))
        #expect(try #require(SourceTree.text(of: "README.md")).contains("](docs/README.md"))
        for file in SourceTree.files where file.path.hasPrefix("docs/") && file.path.hasSuffix(".md") {
            let name = file.path.dropFirst("docs/".count)
            #expect(name == "README.md" || index.contains("](\(name)"), "the index lacks \(file.path)")
        }
    }

    @Test("a link inside the tree leads somewhere")
    func linksResolve() {
        for file in SourceTree.files where file.path.hasSuffix(".md") {
            let directory = SourceTree.root.appending(path: file.path).deletingLastPathComponent()
            for link in file.text.matches(of: /\]\(([^)#\s]+)(?:#[^)]*)?\)/) {
                let target = String(link.output.1)
                guard !target.contains("://"), !target.hasPrefix("mailto:") else { continue }
                let there = directory.appending(path: target).path(percentEncoded: false)
                #expect(
                    FileManager.default.fileExists(atPath: there), "\(file.path): nothing at \(target)")
            }
        }
    }

    @Test("a link to a section names one of that page's headings")
    func sectionsResolve() {
        let pages = SourceTree.files.filter { $0.path.hasSuffix(".md") }
        for file in pages {
            let text = file.lines.filter { $0.utf8.dropFirst().contains(UInt8(ascii: "#")) }.joined()
            let directory = URL(filePath: "/" + file.path).deletingLastPathComponent()
            for link in text.matches(of: /\]\(([^):#]+\.md)?#([^)]+)\)/) {
                let path = link.output.1.map { directory.appending(path: String($0)).standardized.path() }
                let page = path.map { path in pages.first { "/" + $0.path == path } } ?? file
                let anchors = (page?.lines ?? []).filter { $0.hasPrefix("#") }.map { heading in
                    heading.drop { $0 == "#" || $0 == " " }.lowercased().replacing(" ", with: "-")
                        .filter { $0.isLetter || $0.isNumber || $0 == "-" }
                }
                #expect(anchors.contains(String(link.output.2)), "\(file.path): \(link.output.0)")
            }
        }
    }

    @Test("the README has at most 110 lines, and the architecture 200")
    func overviewsAreShort() {
        for (path, limit) in [("README.md", 110), ("docs/internals/architecture.md", 200)] {
            #expect(SourceTree.files.contains { $0.path == path && $0.lineCount <= limit }, "\(path)")
        }
    }

    @Test("each page that a comment or a message names is there")
    func commentsNamePages() {
        let pages = Set(SourceTree.files.map(\.path).filter { $0.hasSuffix(".md") })
        for file in SourceTree.swift where !file.path.hasPrefix("Tests/") {
            for (index, line) in file.lines.enumerated() {
                guard line.contains(".md") else { continue }
                for name in line.matches(of: /[A-Za-z0-9_\/.-]+\.md\b/).map(\.output) {
                    // The tables' links lead from docs/reference.
                    let tail = name.replacing("../", with: "")
                    let isThere = pages.contains { $0 == tail || $0.hasSuffix("/" + tail) }
                    #expect(isThere, "\(file.path):\(index + 1): there is no \(name)")
                }
            }
        }
    }

    @Test("the architecture says what is in each directory of the core")
    func directoriesAreExplained() throws {
        let text = try #require(SourceTree.text(of: "docs/internals/architecture.md"))
        let core = ["Identity", "Workloads", "SidecarProtocol", "SidecarLogic", "ReplicatedState"]
        let directories = Set(
            SourceTree.sources.filter { $0.moduleParts.count > 2 && core.contains($0.moduleParts[0]) }
                .map { "\($0.moduleParts[0])/\($0.moduleParts[1])" })
        #expect(directories.count > 15)
        for directory in directories.sorted() {
            #expect(text.contains("| `\(directory)/` |"), "the table of folders lacks \(directory)/")
        }
    }

    @Test("each make command of the documents is a target of the Makefile")
    func commandsExist() throws {
        let makefile = try #require(SourceTree.text(of: "Makefile"))
        let phony = try #require(makefile.firstMatch(of: /\.PHONY: (.*)/)).output.1
        let targets = Set(phony.split(separator: " ").map(String.init))
        for target in targets {
            #expect(makefile.contains("\n\(target):"), "the Makefile declares \(target) but has no rule")
        }
        for file in SourceTree.files where file.path.hasSuffix(".md") {
            for command in file.text.matches(of: /(?:`|\n    |sudo )make ([a-z][a-z-]*)/) {
                let target = String(command.output.1)
                #expect(targets.contains(target), "\(file.path): there is no `make \(target)`")
            }
        }
    }

    @Test("make preview and make test are in the first 25 lines of the README")
    func commandsAreFirst() throws {
        let readme = try #require(SourceTree.text(of: "README.md"))
        let top = readme.split(separator: "\n", omittingEmptySubsequences: false).prefix(25)
            .joined(separator: "\n")
        let targets: [Substring] = top.matches(of: /\n    make ([a-z-]+)/).map(\.output.1)
        #expect(targets == ["preview", "test"])
    }

    @Test("each page of the runbook has the four parts, and Prometheus's rules name only such pages")
    func runbook() throws {
        let pages = SourceTree.files.filter { $0.path.hasPrefix("docs/runbook/") }
        for page in pages {
            let headings = page.lines.filter { $0.hasPrefix("## ") }.map { String($0.dropFirst(3)) }
            #expect(headings == ["Symptom", "Commands", "Loss", "Check afterwards"], "\(page.path)")
        }
        let named = try #require(SourceTree.text(of: "Deploy/monitoring/rules.yaml")).matches(
            of: /runbook: ([^}]+)/)
        #expect(!named.isEmpty && named.allSatisfy { name in pages.contains { $0.path == name.output.1 } })
    }

    @Test("the reference lists exactly the routes of the admin socket")
    func adminRoutes() throws {
        let code: String = try #require(SourceTree.text(of: "Sources/Sidecar/Admin/AdminSocketRoute.swift"))
        let page: String = try #require(SourceTree.text(of: "docs/reference/admin-socket.md"))
        let routes: [Substring] = code.matches(of: /case \w+ = "([^"]+)"/).map(\.output.1)
        let rows: [Substring] = page.matches(of: /\n\| `([A-Z]+ \/[^`]*)` \|/).map(\.output.1)
        #expect(routes.contains("GET /metrics") && rows.sorted() == routes.sorted())
    }

    @Test("the change log has a place for what isn't released")
    func changeLogIsOpen() throws {
        #expect(try #require(SourceTree.text(of: "CHANGELOG.md")).contains("## [Unreleased]"))
    }

    @Test("scripts are bash, executable and free of syntax errors")
    func scriptsParse() throws {
        let scripts = SourceTree.files.filter { file in
            file.text.hasPrefix("#!") && file.lines.first?.contains("python") == false
        }
        #expect(scripts.contains { $0.path == ".ci/run" })
        for script in scripts {
            let path = SourceTree.root.appending(path: script.path).path(percentEncoded: false)
            #expect(FileManager.default.isExecutableFile(atPath: path), "\(script.path) is not executable")
            #expect(
                script.text.contains("\nset -") || script.path.hasPrefix("Tests/"),
                "\(script.path) goes on after an error: no `set -…`")
            let check = Process()
            check.executableURL = URL(filePath: "/bin/bash")
            check.arguments = ["-n", path]
            try check.run()
            check.waitUntilExit()
            #expect(check.terminationStatus == 0, "\(script.path) has a syntax error")
        }
    }
}
