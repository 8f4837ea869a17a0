import ArgumentParser
import Primitives
import SidecarProtocol

struct Status: Verb {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show this host's running workloads and their state.",
        discussion: """
            If a strong state doesn't answer, it prints the reason and the fix. A workload that doesn't run here is looked for on \
            the other hosts of the domain.

            Exit codes: 0 all that run are ready; 1 one isn't, doesn't answer, or none has the name given.
            """)

    @Argument(
        help: "Only this workload, with its calls and peers: NAME, NAMESPACE/NAME or an instance's id.",
        completion: .workloads)
    var workload: String?

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer {
        let paths = options.place.paths
        if let answer = try elsewhere(paths) { return answer }
        let instances =
            try workload.map { (name) throws(Complaint) in try Instance.named(name, in: paths) }
            ?? Instance.all(in: paths)
        let exitCode: Int32 = instances.allSatisfy(\.isReady) ? 0 : 1
        let host = HostFigures(paths)
        if options.json {
            let list = Status.json(instances, host)
            return Answer(text: "\(JSON.object(["instances": list]))\n", exitCode: exitCode)
        }
        guard !instances.isEmpty else {
            return Answer(
                text: "No workload runs in \(paths.runtime). Start one with mesh-launch.\n"
                    + host.troubleLines)
        }
        return Answer(text: Status.text(instances, host, isDetailed: workload != nil), exitCode: exitCode)
    }

    /// Nil where the answer is this host's.
    private func elsewhere(_ paths: MeshPaths) throws -> Answer? {
        guard hosts.host != nil || workload.map({ (try? Instance.named($0, in: paths)) == nil }) == true
        else { return nil }
        var view = try DomainView(hosts, paths, about: workload)
        let reports = try view.gatherOthers(HostQuery(kind: .status, name: workload)).filter {
            !$0.report["instances"].list.isEmpty
        }
        guard !reports.isEmpty else {
            view.tellWarning()
            if view.includesOwn { return nil }
            throw Complaint("\(hosts.host ?? "") shows no such instance", fix: "see mesh ps")
        }
        let list = JSON.list(
            reports.flatMap { host, report in report["instances"].list.map { $0.from(host) } })
        let texts = reports.map { Table.visibleLines("On \($0.host):\n\($0.report["text"].text ?? "")") }
        return view.completing(
            Answer(
                text: options.json ? "\(JSON.object(["instances": list]))\n" : texts.joined(separator: "\n"),
                exitCode: reports.allSatisfy { $0.report["ready"].bool == true } ? 0 : 1))
    }

    static func json(_ instances: [Instance], _ host: HostFigures) -> JSON {
        .list(
            instances.map { instance in
                let program = ProgramFigures(instance, host)
                return program.isKnown ? instance.asJSON.adding(["program": program.json]) : instance.asJSON
            })
    }

    static func text(_ instances: [Instance], _ host: HostFigures, isDetailed: Bool) -> String {
        let programs = instances.map { ProgramFigures($0, host) }
        let troubled = instances.filter { $0.stateTrouble?.stops == true || isDetailed }
        return Status.table(instances, programs) + (isDetailed ? "" : host.troubleLines)
            + troubled.map(\.toldTrouble).joined()
            + (isDetailed ? zip(instances, programs).map(Status.details).joined() : "")
    }

    private static func table(_ instances: [Instance], _ programs: [ProgramFigures]) -> String {
        let hasPrograms = programs.contains(where: \.isKnown)
        var table = Table(
            [
                "WORKLOAD", "VERSION", "INSTANCE", "STATE", "DATAPATH", "SERVES", ">PEERS", ">FLOWS",
                ">UP", "CERTIFICATE",
            ] + (hasPrograms ? [">MEMORY", ">RESTARTS", "HEALTH"] : []))
        for (instance, program) in zip(instances, programs) {
            let report = instance.report
            let serves = report["serves"].list.compactMap(\.text).joined(separator: ",")
            table.add(
                [
                    instance.workload, report["version"].text ?? "-", instance.label, instance.state,
                    report["datapath"].text ?? "-", serves.isEmpty ? "-" : serves,
                    "\(report["peers"].list.count)", report["flows_open"].integer.map(String.init) ?? "-",
                    Amount.span(seconds: report["uptime_seconds"].integer), instance.certificateState,
                ] + (hasPrograms ? [program.memory, program.restarts, program.health] : []))
        }
        return table.text
    }

    private static func details(_ instance: Instance, _ program: ProgramFigures) -> String {
        let report = instance.report
        var facts = Table(["", ""])
        facts.add(["identity", report["identity"].text ?? "-"])
        facts.add(["instance", instance.id])
        facts.add(["incarnation", report["incarnation"].integer.map(String.init) ?? "-"])
        let processes = ["launcher", "sidecar", "workload"].compactMap { name in
            report["\(name)_pid"].integer.map { "\(name) \($0)" }
        }
        facts.add(["processes", processes.joined(separator: ", ")])
        for fact in program.facts { facts.add(fact) }
        facts.add(["certificate until", report["certificate"]["not_after"].text ?? "-"])
        let head = report["policy_head"]
        let epochs = [
            head["epoch"].integer.map { "epoch \($0)" }, head["hash"].text.map { String($0.prefix(16)) },
            report["decision_epoch"].integer.map { "decision epoch \($0)" },
        ]
        facts.add(["policy", epochs.compactMap { $0 }.joined(separator: ", ")])
        if let state = instance.policyState { facts.add(["", state]) }
        if let address = report["address"].text {
            facts.add(["address", "\(address), for workloads of the mesh alone"])
        }
        let egress = report["egress"].list.compactMap(\.text)
        if !egress.isEmpty { facts.add(["may go out to", egress.joined(separator: ", ")]) }
        facts.add(["directory", instance.folder])
        // Facts have no titles: what remains of their line is its end.
        return facts.text + published(report["published"].list) + channels(report)
            + calls(report["calls"].list) + instances(report["calls"].list) + peers(report["peers"].list)
    }

    private static func published(_ entries: [JSON]) -> String {
        guard !entries.isEmpty else { return "" }
        var table = Table(["PUBLISHED", "TO", "FOR", "STATE", ">CLIENTS"])
        for entry in entries {
            let name = entry["protocol"].text ?? "?"
            let address = entry["address"].text.map { $0.contains(":") ? "[\($0)]" : $0 } ?? "*"
            let from = entry["from"].list.compactMap(\.text).joined(separator: ", ")
            let callee = entry["workload"].text.map { $0 + ":" } ?? ""
            let why =
                entry["errno"].integer.map { errorText(Int32(clamping: $0)) } ?? entry["rule"].text ?? "?"
            table.add([
                "\(address):\(entry["port"].integer ?? 0)/\(name)", "\(callee)\(entry["to"].integer ?? 0)",
                from.isEmpty ? "any client that reaches this host" : from,
                entry["open"].bool == true ? "open" : "closed: \(why)",
                "\(entry["clients"].integer ?? 0)",
            ])
        }
        return "\n" + table.text
    }

    private static func channels(_ report: JSON) -> String {
        let ends = [("to", report["publishes_to"].list), ("from", report["hears"].list)]
        guard ends.contains(where: { !$0.1.isEmpty }) else { return "" }
        var table = Table(["CHANNELS", ">MESSAGES", ">MISSED", ">DENIED"])
        for (end, entries) in ends {
            for entry in entries {
                table.add([
                    "\(end) \(entry["workload"].text ?? "?")", "\(entry["messages"].integer ?? 0)",
                    "\(entry["missed"].integer ?? 0)", "\(entry["denied"].integer ?? 0)",
                ])
            }
        }
        return "\n" + table.text
    }

    private static func calls(_ calls: [JSON]) -> String {
        guard !calls.isEmpty else { return "\nIts calls name nobody.\n" }
        var table = Table(["CALLS", "STATE", "PORTS"])
        for call in calls {
            let verdicts = call["verdicts"].list.map { verdict in
                "\(verdict["port"].integer ?? 0)/\(verdict["protocol"].text ?? "?") \(verdict["verdict"].text ?? "?")"
            }
            table.add([
                call["target"].text ?? "?", call["state"].text ?? "-",
                verdicts.isEmpty ? "-" : verdicts.joined(separator: ", "),
            ])
        }
        return "\n" + table.text
    }

    /// Who takes the flows of its calls.
    private static func instances(_ calls: [JSON]) -> String {
        var table = Table([
            "INSTANCE", "OF", "VERSION", "HOST", "ZONE", "NEAR", ">LATENCY", ">FLOWS", ">SHARE", "LEFT OUT",
        ])
        for call in calls {
            let known = call["instances"].list
            let all = known.reduce(0) { $0 + ($1["taken"].integer ?? 0) }
            for one in known {
                table.add([
                    String((one["instance"].text ?? "?").prefix(8)), call["target"].text ?? "?",
                    one["version"].text ?? "-", one["host"].text ?? "-", one["zone"].text ?? "-",
                    one["near"].text ?? "-",
                    one["latency_us"].integer.map { Amount.milliseconds(microseconds: $0) + " ms" } ?? "-",
                    "\(one["flows"].integer ?? 0)",
                    all > 0 ? "\((one["taken"].integer ?? 0) * 100 / all) %" : "-",
                    one["left_out"].text.map { "it \($0)" } ?? "",
                ])
            }
        }
        return calls.contains { !$0["instances"].list.isEmpty } ? "\n" + table.text : ""
    }

    private static func peers(_ peers: [JSON]) -> String {
        guard !peers.isEmpty else { return "" }
        var table = Table(["PEER", "STATE", "ENDPOINT", ">FLOWS", "PATH"])
        for peer in peers {
            table.add([
                peer["identity"].text ?? "?", peer["state"].text ?? "-", peer["endpoint"].text ?? "-",
                peer["flows"].integer.map(String.init) ?? "-",
                (peer["path"].text ?? "-") + (peer["obstacle"].text.map { ", since \($0)" } ?? ""),
            ])
        }
        return "\n" + table.text
    }
}

extension Instance {
    /// `ready`, `waits` where its state does, `starting`, or why its sidecar says nothing.
    var state: String {
        switch status {
        case .success(let report):
            report["ready"].bool != true ? "starting" : isReady ? "ready" : "waits"
        case .failure(.silent): "silent"
        case .failure: "broken"
        }
    }

    /// What is unusual about the policy that it decides by, or its mode; nil before the first policy.
    var policyState: String? {
        let policy = report["policy"]
        guard let mode = policy["mode"].text else {
            return policy["behind"].bool == true
                ? "closed: the policy that its certificate names is missing" : nil
        }
        var parts = [mode, "\(policy["rules"].integer ?? 0) rules"]
        if policy["conflict"].bool == true {
            parts.append("two policies of this epoch: the stricter verdict holds")
        }
        if policy["behind"].bool == true {
            parts.append("closed: a newer one that its certificate names is missing")
        }
        if policy["revoked"].bool == true { parts.append("its own certificate is revoked") }
        if policy["freshness"].bool == true {
            let left = policy["fresh_for_ms"].integer ?? 0
            parts.append(left > 0 ? "fresh for \(left / 1000) s" : "closed: no fresh beacon")
        }
        return parts.joined(separator: ", ")
    }

    /// Seconds until the certificate ends; negative once it has.
    var certificateSecondsLeft: Int? {
        report["certificate"]["not_after"].text.flatMap(WallClock.seconds(rfc3339:))
            .map { $0 - WallClock.now() }
    }

    var certificateState: String {
        guard let left = certificateSecondsLeft else { return "-" }
        return left > 0 ? Amount.span(seconds: left) : "expired"
    }

    var asJSON: JSON {
        switch status {
        case .success(let report): report
        case .failure(let failure):
            .object([
                "workload": .text(workload), "instance": .text(shortID), "ready": .bool(false),
                "error": .text(failure.description),
            ])
        }
    }
}

extension CompletionKind {
    /// The workloads that run in the caller's own mesh.
    static var workloads: CompletionKind {
        .custom { _, _, _ in
            let folder = MeshPaths.current().instancesFolder
            let names = entries(of: folder).compactMap { entry -> String? in
                Instance(folder: folder + "/" + entry, status: .failure(.gone)).configuration?.workload.name
            }
            return Set(names).sorted()
        }
    }
}
