// This host's firewall: whether it closes a port, and the command that opens the port.

import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

struct HostFirewall {
    /// A firewall that blocks a port, or that may block it if this user can't read the rules.
    struct BlockingFirewall {
        /// The firewall's common name, such as `ufw`.
        let name: String
        let command: String
        let isCertain: Bool
    }

    private let iptables: [(program: String, rules: String)]
    private let nftables: JSON?
    private let device: String? = HostFirewall.defaultRouteInterface()

    init() {
        let isRoot: Bool = geteuid() == 0
        // Run `iptables-legacy-save` only if legacy tables already exist, because it would otherwise load its kernel modules.
        let hasLegacy: Bool = FileBytes.readText("/proc/net/ip_tables_names")?.isEmpty == false
        let programs: [String] = !isRoot ? [] : ["iptables"] + (hasLegacy ? ["iptables-legacy"] : [])
        iptables = programs.compactMap { program in
            HostFirewall.runSystemTool(program + "-save").map {
                (program, String(decoding: $0, as: UTF8.self))
            }
        }
        nftables =
            isRoot
            ? HostFirewall.runSystemTool("nft", ["--json", "list", "ruleset"]).flatMap(JSON.init(parsing:))
            : nil
    }

    var isReadable: Bool { !iptables.isEmpty || nftables != nil }

    func findFirewall(blocking port: ServicePort) -> BlockingFirewall? {
        let packet = InboundConnectionPacket(port: port, device: device)
        for (program, rules) in iptables
        where !FirewallRules(iptables: rules, for: packet).droppingChains.isEmpty {
            if rules.split(separator: "\n").contains(where: { $0.hasPrefix(":ufw-user-input ") }),
                HostFirewall.hasUFW
            {
                return HostFirewall.ufwFirewall(blocking: port, isCertain: true)
            }
            let command = "sudo \(program) -I INPUT -p \(port.protocol) --dport \(port.port) -j ACCEPT"
            return BlockingFirewall(name: "iptables", command: command, isCertain: true)
        }
        if let chains = nftables.map({ FirewallRules(nftables: $0, for: packet).droppingChains }),
            !chains.isEmpty
        {
            if chains[0].hasPrefix("inet firewalld ") {
                return HostFirewall.firewalldFirewall(blocking: port, isCertain: true)
            }
            return HostFirewall.nftablesFirewall(blocking: port, chains: chains, isCertain: true)
        }
        guard !isReadable else { return nil }
        if HostFirewall.hasUFW { return HostFirewall.ufwFirewall(blocking: port, isCertain: false) }
        if HostFirewall.isServiceActive("firewalld") {
            return HostFirewall.firewalldFirewall(blocking: port, isCertain: false)
        }
        guard HostFirewall.isServiceActive("nftables") else { return nil }
        return HostFirewall.nftablesFirewall(blocking: port, chains: ["inet filter input"], isCertain: false)
    }

    private static func ufwFirewall(blocking port: ServicePort, isCertain: Bool) -> BlockingFirewall {
        BlockingFirewall(
            name: "ufw", command: "sudo ufw allow \(port.port)/\(port.protocol)", isCertain: isCertain)
    }

    private static func firewalldFirewall(blocking port: ServicePort, isCertain: Bool) -> BlockingFirewall {
        let command =
            "sudo firewall-cmd --permanent --add-port=\(port.port)/\(port.protocol) && sudo firewall-cmd --reload"
        return BlockingFirewall(name: "firewalld", command: command, isCertain: isCertain)
    }

    private static func nftablesFirewall(blocking port: ServicePort, chains: [String], isCertain: Bool)
        -> BlockingFirewall
    {
        let commands: [String] = chains.map { chain in
            let words: String = chain.split(separator: " ").map { ShellWord.quoted(String($0)) }.joined(
                separator: " ")
            return "sudo nft insert rule \(words) \(port.protocol) dport \(port.port) accept"
        }
        return BlockingFirewall(
            name: "nftables", command: commands.joined(separator: " && "), isCertain: isCertain)
    }

    // MARK: Host inspection

    private static var hasUFW: Bool {
        FileBytes.readText("/etc/ufw/ufw.conf")?.split(separator: "\n").contains("ENABLED=yes") == true
    }

    private static func isServiceActive(_ service: String) -> Bool {
        var status = stat()
        return lstat("/run/systemd/units/invocation:\(service).service", &status) == 0
    }

    private static func runSystemTool(_ name: String, _ arguments: [String] = []) -> [UInt8]? {
        guard
            let program = ProgramSearch.findExecutable(
                name, directory: "/", searchPath: "/usr/local/sbin:/usr/sbin:/sbin:/usr/bin")
        else { return nil }
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 10_000
        let run: ExternalToolResult? = try? ExternalToolResult.run(
            [program] + arguments, hasStalled: { MonotonicTime.millisecondsExcludingSuspend() > deadline })
        return run?.hasSucceeded == true ? run?.output : nil
    }

    private static func defaultRouteInterface() -> String? {
        let routes: [[Substring]] = (FileBytes.readText("/proc/net/route") ?? "").split(separator: "\n").map {
            $0.split(whereSeparator: \.isWhitespace)
        }
        return routes.first { $0.count > 7 && $0[1] == "00000000" && $0[7] == "00000000" }.map {
            String($0[0])
        }
    }
}
