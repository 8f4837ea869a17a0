import Identity
import Primitives
import Testing
import Workloads

@testable import Applications

@Suite("How many instances manifests want") struct ManifestInstancesTests {
    private static func deployment(_ name: String, _ more: String = "") -> String {
        """
        apiVersion: apps/v1
        kind: Deployment
        metadata: {name: \(name)}
        spec:
          replicas: 3
          selector: {matchLabels: {app: \(name)}}
          template:
            metadata: {labels: {app: \(name), tier: front}}
            spec: {containers: [{name: web, image: page\(more)}]}
        ---

        """
    }

    private static let requests = ", resources: {requests: {cpu: 200m, memory: 64Mi}}"

    private func place(_ plan: ManifestPlan, _ name: String = "web") throws -> PlacementSettings {
        let found = plan.workloads.first { $0.configuration.workload.name == name }
        return try #require(found, "\(plan.findings.filter(\.isRefusal))").configuration.placement
    }

    private func told(_ plan: ManifestPlan, _ key: String) -> [String] {
        plan.findings.compactMap { finding in
            guard finding.key.hasPrefix(key), case .otherwise(let how) = finding.fate else { return nil }
            return how
        }
    }

    @Test("an autoscaler of version 2 gives the range, by processor and memory")
    func second() throws {
        let plan = try ManifestFixture.plan(
            Self.deployment("web", Self.requests) + """
                apiVersion: autoscaling/v2
                kind: HorizontalPodAutoscaler
                metadata: {name: web}
                spec:
                  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
                  minReplicas: 2
                  maxReplicas: 10
                  metrics:
                  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}}
                  - {type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 100Mi}}}
                  - {type: Pods, pods: {metric: {name: requests_per_second}, target: {type: AverageValue, averageValue: 1k}}}
                  behavior:
                    scaleDown: {stabilizationWindowSeconds: 60}
                    scaleUp: {selectPolicy: Disabled}
                """)
        let place = try place(plan)
        #expect(place.count == .number(2) && place.reserve.processors == 200)
        let range = try #require(place.range)
        #expect((range.least, range.most) == (2, 10))
        #expect(range.processor == .share(70) && range.memory == .each(100 << 20))
        #expect(range.downAfter == .seconds(60) && range.upAfter == nil)
        #expect(
            told(plan, "HorizontalPodAutoscaler/web.metrics").contains { $0.contains("requests_per_second") })
        #expect(
            told(plan, "Deployment/web.replicas") == [
                "HorizontalPodAutoscaler/web sets the number of instances"
            ])
    }

    @Test(
        "an autoscaler with an empty or missing range is refused",
        arguments: ["", "maxReplicas: 0", "minReplicas: 0, maxReplicas: 3", "minReplicas: 4, maxReplicas: 3"])
    func invalidRange(range: String) throws {
        let scaler = """
            apiVersion: autoscaling/v2
            kind: HorizontalPodAutoscaler
            metadata: {name: web}
            spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, \(range)}
            """
        let plan = try ManifestFixture.plan(Self.deployment("web", Self.requests) + scaler)
        let refusals = plan.findings.compactMap {
            if case .refused(let what, _) = $0.fate { what } else { nil }
        }
        #expect(refusals.count == 1 && refusals.allSatisfy { $0.contains("invalid range") }, "\(refusals)")
    }

    @Test("a v1 autoscaler sets the CPU target, which defaults to 80%")
    func first() throws {
        for (line, share) in [("targetCPUUtilizationPercentage: 50", 50), ("", 80)] as [(String, UInt64)] {
            let plan = try ManifestFixture.plan(
                Self.deployment("web", Self.requests) + """
                    apiVersion: autoscaling/v1
                    kind: HorizontalPodAutoscaler
                    metadata: {name: web}
                    spec:
                      scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
                      maxReplicas: 4
                      \(line)
                    """)
            #expect(try place(plan).range?.processor == .share(share))
        }
    }

    @Test("where nothing can be measured the number stays as it is written, and that is said")
    func unmeasured() throws {
        let scaler = { (kind: String, name: String, metric: String) in
            """
            apiVersion: autoscaling/v2
            kind: HorizontalPodAutoscaler
            metadata: {name: web}
            spec:
              scaleTargetRef: {apiVersion: apps/v1, kind: \(kind), name: \(name)}
              maxReplicas: 4
              metrics: [\(metric)]
            """
        }
        let cpu =
            "{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}}"
        let queue = "{type: External, external: {metric: {name: queue}, target: {type: Value, value: 3}}}"
        for (more, object, word) in [
            ("", scaler("Deployment", "web", cpu), "resources.requests"),
            (Self.requests, scaler("Deployment", "web", queue), "no supported metric"),
            (Self.requests, scaler("Deployment", "wbe", cpu), "no Deployment wbe"),
        ] {
            let plan = try ManifestFixture.plan(Self.deployment("web", more) + object)
            let place = try place(plan)
            #expect(place.count == .number(3) && place.range == nil)
            #expect(
                told(plan, "HorizontalPodAutoscaler/web").contains { $0.contains(word) }, "\(plan.findings)")
        }
    }

    @Test("a PodDisruptionBudget applies to the workloads that it selects, and can be shared by several")
    func budget() throws {
        let budget = { (selector: String, number: String) in
            """
            apiVersion: policy/v1
            kind: PodDisruptionBudget
            metadata: {name: keep}
            spec: {selector: {matchLabels: {\(selector)}}, \(number)}
            """
        }
        let both = Self.deployment("web") + Self.deployment("api")
        let one = try ManifestFixture.plan(both + budget("app: web", "minAvailable: 50%"))
        #expect(try place(one).budget?.amount == .share(50) && place(one).budget?.isMissing == false)
        #expect(try place(one, "api").budget == nil)
        let shared = try ManifestFixture.plan(both + budget("tier: front", "maxUnavailable: 1"))
        for name in ["web", "api"] {
            let budget = try #require(try place(shared, name).budget)
            #expect(budget.isMissing && budget.amount == .number(1) && budget.group == "keep")
        }
        let none = try ManifestFixture.plan(both + budget("app: zk", "maxUnavailable: 1"))
        #expect(told(none, "PodDisruptionBudget/keep.selector").first?.contains("app=zk") == true)
        let wrong = try ManifestFixture.plan(both + budget("app: web", "maxUnavailable: some"))
        #expect(wrong.findings.contains { $0.isRefusal })
    }
}
