// Processes that are still there when the program ends by itself, and end with it. Most are a server that has put
// itself into the background, as it does unless it is told otherwise.

import Glibc
import SystemIO

struct OrphanedProcesses {
    struct Process {
        let name: String
        /// The process has a session of its own, as a daemon has.
        var isDetached = false
        /// The process runs, or waits for a disk.
        var isBusy = false
    }

    /// Processes that are just ending get time: until all have slept for `quiet` checks, and `most` checks in all. The pause
    /// between two checks is in microseconds.
    private static let grace: (pause: useconds_t, quiet: Int, most: Int) = (5_000, 10, 400)
    /// Started on demand for another program, and not missed after its end.
    private static let helpers: Set<String> = [
        "ssh-agent", "gpg-agent", "dirmngr", "scdaemon", "keyboxd", "dbus-daemon", "dbus-launch",
        "git-credential-",
    ]

    /// The base name of the command.
    let program: String
    /// The program is a helper that has executed another one, as `ssh-agent COMMAND` does.
    private var isWrapper = false

    init(program: String) { self.program = program.split(separator: "/").last.map(String.init) ?? program }

    /// Called before the program's process may be reaped.
    mutating func look(at process: pid_t) {
        guard OrphanedProcesses.helpers.contains(program), let name = FileBytes.text("/proc/\(process)/comm")
        else {
            return
        }
        isWrapper = name != program + "\n"
    }

    /// Says on standard error what ends, and how to keep it. Called by init, whose /proc is the workload's.
    ///
    /// - Parameter sessions: of programs that somebody else has started there.
    func warn(besides sessions: Set<pid_t>) {
        var processes = missed(of: OrphanedProcesses.living(besides: sessions))
        var quiet = 0
        for _ in 0..<OrphanedProcesses.grace.most
        where !processes.isEmpty && quiet < OrphanedProcesses.grace.quiet {
            usleep(OrphanedProcesses.grace.pause)
            processes = missed(of: OrphanedProcesses.living(besides: sessions))
            quiet = processes.contains(where: \.isBusy) ? 0 : quiet + 1
        }
        if let text = text(processes) { StandardStreams.printError(text) }
    }

    func missed(of processes: [Process]) -> [Process] {
        processes.filter { !OrphanedProcesses.helpers.contains($0.name) || $0.name == program && !isWrapper }
    }

    func text(_ processes: [Process]) -> String? {
        guard !processes.isEmpty else { return nil }
        let count = processes.count == 1 ? "a process" : "\(processes.count) processes"
        let names = Set(processes.map(\.name)).sorted().prefix(5).joined(separator: ", ")
        return
            "killed \(count) that \(program) left behind (\(names)): a workload stops when its "
            + "main process exits; \(advice(processes))"
    }

    /// For a service that was process 1, and has ended well at once.
    var textForEarlyEnd: String {
        "\(program) exited immediately, which stopped all its processes; if it starts a daemon, "
            + "keep the daemon in the foreground"
            + (OrphanedProcesses.foreground[program].map { ": \($0)" } ?? "")
    }

    /// A shell's background job is in the foreground already, as far as its own options go.
    private func advice(_ processes: [Process]) -> String {
        let daemons = processes.filter {
            $0.isDetached || $0.name == program && OrphanedProcesses.foreground[program] != nil
        }
        .map(\.name)
        guard let first = daemons.first else {
            return "to keep \(processes[0].name) running, make \(program) wait for it"
        }
        for name in [program] + daemons {
            if let way = OrphanedProcesses.foreground[name] {
                return "keep \(name) in the foreground: \(way)"
            }
        }
        return "to keep \(first) running, start it in the foreground"
    }

    /// This namespace's processes but init, which asks, and those that have ended.
    private static func living(besides sessions: Set<pid_t>) -> [Process] {
        FileBytes.names(in: "/proc").compactMap { pid_t($0) }.sorted().filter { $0 != getpid() }.compactMap {
            process in
            guard let status = ProcessStatus(of: process), !"ZX".utf8.contains(status.state),
                status.session.map(sessions.contains) != true
            else { return nil }
            // The launcher's session has no number in this namespace.
            return Process(
                name: status.name, isDetached: status.session != 0, isBusy: "RD".utf8.contains(status.state))
        }
    }

    /// The option that keeps a server in the foreground, by the name of its process.
    private static let foreground = [
        "apache2": "apache2 -DFOREGROUND", "apachectl": "apachectl -DFOREGROUND", "chronyd": "chronyd -d",
        "cron": "cron -f", "crond": "crond -n", "dnsmasq": "dnsmasq --keep-in-foreground",
        "dovecot": "dovecot -F", "dropbear": "dropbear -F", "epmd": "epmd without -daemon",
        "freeradius": "freeradius -f", "gunicorn": "gunicorn without --daemon", "haproxy": "haproxy -db",
        "httpd": "httpd -DFOREGROUND", "keepalived": "keepalived -n", "lighttpd": "lighttpd -D",
        "memcached": "memcached without -d", "mongod": "mongod without --fork",
        "mosquitto": "mosquitto without -d", "named": "named -f", "nginx": "nginx -g 'daemon off;'",
        "nmbd": "nmbd --foreground --no-process-group", "nscd": "nscd -F", "ntpd": "ntpd -n",
        "php-fpm": "php-fpm --nodaemonize", "postfix": "postfix start-fg",
        "postgres": "postgres itself instead of pg_ctl", "proftpd": "proftpd -n",
        "redis-server": "redis-server --daemonize no", "rsync": "rsync --daemon --no-detach",
        "rsyslogd": "rsyslogd -n", "slapd": "slapd -d 0", "smbd": "smbd --foreground --no-process-group",
        "snmpd": "snmpd -f", "squid": "squid --foreground", "sshd": "sshd -D", "ssh-agent": "ssh-agent -D",
        "stunnel": "foreground = yes in its configuration",
        "stunnel4": "foreground = yes in its configuration",
        "supervisord": "supervisord -n", "syslog-ng": "syslog-ng -F", "tinyproxy": "tinyproxy -d",
        "tor": "tor --RunAsDaemon 0", "unbound": "unbound -d",
        "valkey-server": "valkey-server --daemonize no",
        "varnishd": "varnishd -F", "vsftpd": "vsftpd -obackground=NO", "xinetd": "xinetd -dontfork",
    ]
}
