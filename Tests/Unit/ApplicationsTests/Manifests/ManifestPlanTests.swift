import Identity
import Primitives
import Testing
import Workloads

@testable import Applications

@Suite("A manifest's workloads") struct ManifestPlanTests {
    private func workload(_ name: String, _ plan: ManifestPlan) throws -> ComposeWorkload {
        try #require(
            plan.workloads.first { $0.configuration.workload.name == name },
            "\(plan.workloads.map(\.configuration.workload)) \(plan.findings.filter(\.isRefusal))")
    }

    static let shop = """
        apiVersion: v1
        kind: Service
        metadata: {name: page, namespace: shop}
        spec:
          selector: {app: page}
          ports: [{name: http, port: 80, targetPort: web}, {name: admin, port: 9000}]
        ---
        apiVersion: apps/v1
        kind: Deployment
        metadata: {name: page-v1, namespace: shop}
        spec:
          replicas: 3
          selector: {matchLabels: {app: page}}
          template:
            metadata: {labels: {app: page}}
            spec: {containers: [{name: web, image: page:1, ports: [{name: web, containerPort: 8080}]}]}
        ---
        apiVersion: apps/v1
        kind: Deployment
        metadata: {name: page-v2, namespace: shop}
        spec:
          selector: {matchLabels: {app: page}}
          template:
            metadata: {labels: {app: page}}
            spec: {containers: [{name: web, image: page:2, ports: [{name: web, containerPort: 8081}]}]}
        ---
        apiVersion: v1
        kind: Pod
        metadata: {name: client, labels: {app: client}}
        spec: {containers: [{name: client, image: curl, args: [$(PAGE), $(NONE), $$(PAGE)], env: [{name: PAGE, value: "http://page.shop"}]}]}

        """

    @Test("a Service leads to all workloads that it selects, by its names and its ports")
    func services() throws {
        let plan = try ManifestFixture.plan(ManifestPlanTests.shop)
        let client = try workload("client", plan).configuration
        #expect(client.calls.map(\.spelling) == ["shop/page-v1", "shop/page-v2"])
        #expect(
            client.names.map(\.spelling).filter { !$0.hasPrefix("_") }
                == ["page-v1", "page-v2"].flatMap { target in
                    ["page.shop", "page.shop.svc", "page.shop.svc.cluster.local"].map {
                        "\($0)=shop/\(target)"
                    }
                })
        #expect(
            client.names.map(\.spelling).contains(
                "_http._tcp.page.shop.svc.cluster.local=page.shop.svc.cluster.local:80"))
        #expect(client.command == ["http://page.shop", "$(NONE)", "$(PAGE)"])
        #expect(client.egress.map(\.spelling) == ["public", "lan"])
        let first = try workload("page-v1", plan).configuration
        let second = try workload("page-v2", plan).configuration
        #expect(
            first.programListeningPort(forDialled: ServicePort(80, .tcp)).port == 8080
                && first.servesDetectedPorts)
        #expect(second.programListeningPort(forDialled: ServicePort(80, .tcp)).port == 8081)
        #expect(second.programListeningPort(forDialled: ServicePort(9000, .tcp)).port == 9000)
        #expect(first.placement.count == .number(3) && first.restart == .always)
        #expect(first.names.first?.spelling == "page=shop/page-v1")
        #expect(
            first.image.environment == [
                "PAGE_SERVICE_HOST=page", "PAGE_SERVICE_PORT=80", "PAGE_SERVICE_PORT_HTTP=80",
                "PAGE_SERVICE_PORT_ADMIN=9000",
            ])
        #expect(client.image.environment == ["PAGE=http://page.shop"])
    }

    @Test("a CronJob is a workload with a schedule")
    func times() throws {
        let plan = try ManifestFixture.plan(
            """
            apiVersion: batch/v1
            kind: CronJob
            metadata: {name: backup}
            spec:
              schedule: "0 3 * * *"
              timeZone: Europe/Berlin
              concurrencyPolicy: Forbid
              startingDeadlineSeconds: 3600
              successfulJobsHistoryLimit: 1
              jobTemplate:
                spec:
                  backoffLimit: 0
                  template:
                    spec: {restartPolicy: Never, containers: [{name: a, image: backup}]}
            """)
        let backup = try workload("backup", plan).configuration
        #expect(backup.schedule.text == "0 3 * * *" && backup.schedule.zone == "Europe/Berlin")
        #expect(backup.schedule.overlap == .forbid && backup.schedule.lateness == .seconds(3_600))
        #expect(backup.restart == .never && backup.image.name == "backup")
    }

    @Test("a StatefulSet's instances have names, volumes and an order of their own")
    func ordinals() throws {
        let plan = try ManifestFixture.plan(
            """
            apiVersion: v1
            kind: Service
            metadata: {name: db}
            spec: {clusterIP: None, selector: {app: db}, ports: [{port: 9042}]}
            ---
            apiVersion: apps/v1
            kind: StatefulSet
            metadata: {name: cassandra}
            spec:
              serviceName: db
              replicas: 3
              selector: {matchLabels: {app: db}}
              template:
                metadata: {labels: {app: db}}
                spec:
                  containers:
                  - name: db
                    image: cassandra
                    env: [{name: ME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
                    readinessProbe: {tcpSocket: {port: 9042}}
                    volumeMounts: [{name: data, mountPath: /data}]
              volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
            """)
        #expect(
            plan.workloads.map(\.configuration.workload.name) == [
                "cassandra-0", "cassandra-1", "cassandra-2",
            ])
        let last = try workload("cassandra-2", plan).configuration
        #expect(last.image.volumes.map(\.spelling) == ["data-cassandra-2:/data"])
        #expect(
            last.needs == [
                StartDependency(
                    workload: try WorkloadName(namespace: "default", name: "cassandra-1"), condition: .healthy
                )
            ])
        #expect(last.image.environment == ["ME=cassandra-2"])
        #expect(last.placement.count == .number(1))
        let names = Set(last.names.map(\.spelling))
        #expect(
            names.isSuperset(of: [
                "cassandra-0.db.default.svc.cluster.local=default/cassandra-0", "db=default/cassandra-1",
            ]))
        #expect(last.calls.map(\.target.local?.name) == ["cassandra-0", "cassandra-1"])
    }

    @Test("ConfigMaps and Secrets become variables and files")
    func data() throws {
        let plan = try ManifestFixture.plan(
            """
            apiVersion: v1
            kind: List
            items:
            - apiVersion: v1
              kind: ConfigMap
              metadata: {name: settings}
              data: {LEVEL: debug, web.conf: "listen 80;\\n"}
              binaryData: {blob: "AAH/"}
            - apiVersion: v1
              kind: Secret
              metadata: {name: keys}
              data: {password: "czNjcmV0"}
              stringData: {token: abc}
            - apiVersion: v1
              kind: Pod
              metadata: {name: web}
              spec:
                volumes:
                - {name: conf, configMap: {name: settings, items: [{key: web.conf, path: sites/web}]}}
                - {name: all, secret: {secretName: keys}}
                - {name: maybe, secret: {secretName: none, optional: true}}
                containers:
                - name: web
                  image: nginx
                  envFrom: [{prefix: SET_, configMapRef: {name: settings}}, {secretRef: {name: none, optional: true}}]
                  env:
                  - {name: PASSWORD, valueFrom: {secretKeyRef: {name: keys, key: password}}}
                  - {name: URL, value: "db://me:$(PASSWORD)@db/$(SET_LEVEL)"}
                  - {name: NO, valueFrom: {configMapKeyRef: {name: settings, key: none, optional: true}}}
                  volumeMounts:
                  - {name: conf, mountPath: /etc/nginx}
                  - {name: all, mountPath: /run/token, subPath: token}
                  - {name: maybe, mountPath: /maybe}
            """)
        let web = try workload("web", plan)
        #expect(
            web.configuration.image.environment == [
                "SET_LEVEL=debug", "SET_web.conf=listen 80;\n", "PASSWORD=s3cret",
                "URL=db://me:s3cret@db/debug",
            ])
        let volumes = web.configuration.image.volumes.map(\.spelling)
        let directory = "pod-web-configmap-settings."
        #expect(volumes[0].hasPrefix(directory) && volumes[0].hasSuffix(":/etc/nginx:ro"))
        #expect(volumes.dropFirst() == ["secret-keys.token:/run/token:ro", "memory:/maybe"])
        #expect(plan.files.map(\.bytes) == [Array("listen 80;\n".utf8), Array("abc".utf8)])
        #expect(plan.files[0].path.hasPrefix(directory) && plan.files[0].path.hasSuffix("/sites/web"))
        #expect(plan.files[1].path == "secret-keys.token")
    }

    @Test("Jobs, indexed Jobs and DaemonSets become the corresponding workloads")
    func kinds() throws {
        func job(_ spec: String) -> String {
            """
            apiVersion: batch/v1
            kind: Job
            metadata: {name: sums}
            spec: {\(spec) template: {spec: {restartPolicy: Never, containers: [{name: c, image: i, args: [$(JOB_COMPLETION_INDEX)]}]}}}
            """
        }
        let plain = try #require(try ManifestFixture.plan(job("")).workloads.first).configuration
        #expect(plain.restart == .onFailure && plain.placement.count == .number(1))
        let once = try #require(
            try ManifestFixture.plan(job("backoffLimit: 0, completions: 4, ")).workloads.first
        ).configuration
        #expect(once.restart == .never && once.placement.count == .number(4))
        let pieces = try ManifestFixture.plan(
            job("completionMode: Indexed, completions: 2, parallelism: 2, ")
        ).workloads
        #expect(pieces.map(\.configuration.workload.name) == ["sums-0", "sums-1"])
        #expect(pieces.map(\.configuration.command) == [["0"], ["1"]])
        let everywhere = try ManifestFixture.plan(
            """
            apiVersion: extensions/v1beta1
            kind: DaemonSet
            metadata: {name: logs}
            spec: {template: {spec: {nodeSelector: {disk: ssd, kubernetes.io/os: linux}, containers: [{name: c, image: i}]}}}
            """)
        let logs = try #require(everywhere.workloads.first).configuration
        #expect(
            logs.placement.count == .eachHost && logs.placement.conditions.map(\.spelling) == ["disk=ssd"])
        #expect(
            everywhere.findings.contains { $0.fate == .otherwise("extensions/v1beta1 is read as apps/v1") })
    }

    @Test("a Pod's probes, security context, grace period and resources carry over")
    func life() throws {
        let plan = try ManifestFixture.plan(
            """
            apiVersion: v1
            kind: Pod
            metadata: {name: web}
            spec:
              terminationGracePeriodSeconds: 5
              securityContext: {runAsUser: 1000, runAsGroup: 1000, runAsNonRoot: true, fsGroup: 1000}
              containers:
              - name: web
                image: nginx
                command: [/bin/web]
                args: [--port, "80"]
                workingDir: /srv
                ports: [{name: http, containerPort: 8080, hostPort: 80}]
                securityContext: {runAsUser: 2000, readOnlyRootFilesystem: true, capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}}
                resources: {requests: {cpu: 100m}, limits: {cpu: "2", memory: 64Mi}}
                startupProbe: {httpGet: {path: /, port: http}, periodSeconds: 2, failureThreshold: 30}
                livenessProbe: {httpGet: {path: healthz, port: http}, initialDelaySeconds: 10, timeoutSeconds: 3}
                readinessProbe: {grpc: {port: 9000}}
            """)
        let web = try workload("web", plan)
        let configuration = web.configuration
        #expect(web.stopTimeout == .seconds(5) && configuration.user == .named("2000:1000"))
        #expect(configuration.image.entrypoint == ["/bin/web"] && configuration.command == ["--port", "80"])
        #expect(
            configuration.image.isReadOnly
                && configuration.image.capabilities == ["-ALL", "NET_BIND_SERVICE"])
        #expect(configuration.publish.map(\.spelling) == ["80:8080"])
        #expect(
            (configuration.placement.reserve.memory, configuration.placement.reserve.processors) == (
                64 << 20, 100
            ))
        #expect((configuration.limits.memory, configuration.limits.processors) == (64 << 20, 2_000))
        #expect(configuration.readiness?.check?.test == .probe(HealthCheckPortProbe(port: 9000, path: nil)))
        let check = try #require(configuration.health)
        #expect(check.test == .probe(HealthCheckPortProbe(port: 8080, path: "/healthz")) && check.restarts)
        #expect(
            (check.interval, check.timeout, check.startPeriod) == (.seconds(10), .seconds(3), .seconds(60)))
    }

    @Test("several containers are programs of one workload, init containers before the others")
    func programs() throws {
        let plan = try ManifestFixture.plan(
            """
            apiVersion: v1
            kind: Pod
            metadata: {name: web, labels: {app: web}}
            spec:
              volumes: [{name: site, emptyDir: {sizeLimit: 1Mi}}, {name: own, emptyDir: {}}]
              initContainers:
              - {name: fetch, image: git, command: [git, clone], volumeMounts: [{name: site, mountPath: /site}]}
              - {name: tail, image: busybox, restartPolicy: Always, resources: {requests: {memory: 1Mi}}}
              containers:
              - name: web
                image: nginx
                env: [{name: A, value: b}]
                resources: {requests: {memory: 2Mi}}
                volumeMounts: [{name: site, mountPath: /srv, readOnly: true}, {name: own, mountPath: /own}]
                livenessProbe: {tcpSocket: {port: 80}, failureThreshold: 5}
                readinessProbe: {httpGet: {port: 80, path: /ready}}
              - {name: side, image: curl, securityContext: {runAsUser: 7}, livenessProbe: {exec: {command: ["true"]}}}
            """)
        let web = try workload("web", plan).configuration
        #expect(plan.workloads.count == 1 && web.image.name.isEmpty && web.image.hostName == "web")
        #expect(
            web.programs.map(\.name) == ["web", "side", "fetch", "tail"] && web.primaryProgram?.name == "web")
        #expect(web.programs.map { $0.needs.map(\.name) } == [["tail"], ["tail"], [], ["fetch"]])
        #expect(web.programs.map { $0.needs.map(\.isCompleted) } == [[false], [false], [], [true]])
        #expect(web.programs.map(\.restart) == [.always, .always, .onFailure, .always])
        #expect(web.programs.map(\.isHelper) == [false, false, false, true])
        #expect(
            web.programs[0].image.volumes.map(\.spelling)
                == ["memory/disk.site:/srv:size=1048576,ro", "memory/disk.own:/own"])
        #expect(web.programs[2].image.volumes.map(\.spelling) == ["memory/disk.site:/site:size=1048576"])
        #expect(web.programs[0].environment == ["A=b"] && web.programs[1].user == .named("7"))
        // Each container has its own probes, and callers find the Pod while all are ready.
        #expect(web.health == nil && web.readiness == .programs && web.placement.reserve.memory == 3 << 20)
        #expect(web.programs[0].health?.retries == 5 && web.programs[0].readiness?.restarts == false)
        #expect(web.programs[1].health?.test == .command(["true"]) && web.programs[1].readiness == nil)
        #expect(ProgramHealthChecks(web.programs[1])?.health?.program == "side")
        #expect(web.contradictions().isEmpty)
        #expect(try WorkloadConfiguration(canonical: web.encoded()) == web)
    }
}
