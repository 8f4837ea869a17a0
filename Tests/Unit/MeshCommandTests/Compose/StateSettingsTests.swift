import Applications
import Testing

@Suite("state: in place of a Redis that has settings")
struct StateSettingsTests {
    private func plan(_ keys: String, hasState: Bool = true) throws -> ComposePlan {
        try ComposeFiles.plan([
            "compose.yaml":
                "services: {redis: {image: redis, \(keys)\(hasState ? ", x-mesh: {state: eventual}" : "")}}\n"
                + "volumes: {data: {}}\nconfigs: {own: {content: 'user app on >s3cret'}}",
            "locked.conf": "maxmemory 1gb\r\n  RequirePass \"s3cret\"\n",
            "open.conf": "# requirepass foobared\nbind * -::*\n",
            "start.sh": "#!/bin/sh\nexec redis-server --requirepass \"$PW\"\n",
            "redis.env": "REDIS_PASSWORD=s3cret\n",
            "Dockerfile": "FROM redis\nCMD [\"redis-server\", \"--requirepass\", \"s3cret\"]\n",
        ])
    }

    @Test(
        "a setting that restricts clients is refused by its name, and state: isn't suggested",
        arguments: [
            ("command: redis-server --requirepass s3cret", "--requirepass"),
            ("command: ['--requirepass s3cret']", "--requirepass"),
            ("entrypoint: [sh, -c, 'redis-server --requirepass \"$$PW\"']", "--requirepass"),
            ("command: [sh, -c, 'echo requirepass s3cret | redis-server -']", "requirepass"),
            ("command: redis-server --rename-command FLUSHALL ''", "--rename-command"),
            ("command: redis-server --bind 127.0.0.1", "--bind"),
            ("command: redis-server --tls-port 6379", "--tls-port"),
            ("environment: {REDIS_ARGS: --requirepass s3cret}", "--requirepass"),
            ("environment: {VALKEY_PASSWORD_FILE: /run/secrets/p}", "VALKEY_PASSWORD_FILE"),
            ("env_file: redis.env", "REDIS_PASSWORD"),
            (
                "command: redis-server /etc/r.conf, volumes: ['./locked.conf:/etc/r.conf']",
                "requirepass in /etc/r.conf"
            ),
            ("command: redis-server /c/locked.conf, volumes: ['.:/c']", "requirepass in /c/locked.conf"),
            ("command: redis-server /own, configs: [own]", "user in /own"),
            ("command: redis-server /data/r.conf, volumes: ['data:/data']", "can't be read"),
            ("entrypoint: /start.sh, volumes: ['./start.sh:/start.sh']", "--requirepass"),
            ("build: .", "--requirepass"),
        ])
    func refused(keys: String, name: String) throws {
        let refusals = try plan(keys).refusals.joined()
        #expect(refusals.contains(name) && !refusals.contains("s3cret"), "\(refusals)")
        #expect(try plan(keys, hasState: false).offers.isEmpty)
    }

    @Test(
        "other settings and the saved keys get a warning",
        arguments: [
            (
                "command: redis-server --maxmemory-policy allkeys-lru --bind 0.0.0.0",
                "--maxmemory-policy, --bind"
            ),
            ("command: [redis-server, --requirepass, '']", "--requirepass"),
            ("volumes: ['data:/data']", "the volume data"),
            ("command: redis-server /r.conf, volumes: ['./open.conf:/r.conf:ro']", "/r.conf"),
            ("environment: {REDIS_AOF_ENABLED: 'no', POSTGRES_PASSWORD: x}", "REDIS_AOF_ENABLED"),
        ])
    func dropped(keys: String, name: String) throws {
        let plan = try plan(keys)
        let warnings: String = plan.workloads.map { $0.warnings.joined() }.joined()
        #expect(plan.refusals == [] && warnings.contains(name))
    }
}
