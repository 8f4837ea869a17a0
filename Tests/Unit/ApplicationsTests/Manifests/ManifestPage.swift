@testable import Applications

/// docs/reference/kubernetes-keys.md: its opening, and the table of fields.
enum ManifestPage {
    static var text: String { beginning + kinds + section("As written", asWritten) + others }

    private static let beginning = """
        # Kinds and fields of Kubernetes

        This page lists how `mesh apply` handles each kind and field, and `mesh plan` shows that for your own files.
        [The guide](../guides/kubernetes.md) has the commands, and the rules for names and access.


        """

    // MARK: Kinds

    private static var kinds: String {
        var text = "## Kinds\n\n| | |\n| --- | --- |\n"
        for kind in ManifestKind.allCases {
            let fate =
                switch kind.fate {
                case .asWritten: words[kind] ?? "as written"
                case .otherwise(let how): "otherwise: \(how)"
                case .withoutEffect(let why): "without effect: \(why.text)"
                case .ignored(let what, _): "without effect: \(what)"
                case .refused(let what, let fix): "refused: \(what); \(fix)"
                }
            text += "| \(kind.rawValue) | \(fate) |\n"
        }
        return text + """
            | \(ManifestKind.idle.joined(separator: ", ")) | without effect |
            | \(ManifestKind.watching.joined(separator: ", ")) | otherwise: `mesh metrics` has the figures of flows |
            | all others | refused |

            Earlier API versions whose fields are the same are read, too: \(earlier).


            """
    }

    private static let words: [ManifestKind: String] = [
        .pod: "a workload", .deployment: "a workload of `replicas` instances",
        .replicaSet: "as a Deployment", .replicationController: "as a Deployment",
        .statefulSet:
            "a workload for each instance, `db-0`, with volumes of its own. They spread over the hosts, and `mesh apply` changes one at a time",
        .daemonSet: "a workload on each host",
        .job: "a workload that is tried again until it succeeds",
        .cronJob: "a workload that is started at its times",
        .service: "names, ports, and ports of the host",
        .ingress: "[sites](../guides/https.md#ingress) on every host",
        .configMap: "variables and files", .secret: "variables and files",
        .persistentVolumeClaim: "a volume that mesh keeps",
        .namespace: "its labels, for policies",
        .networkPolicy: "`accepts`, `calls` and `egress` of the selected workloads",
        .podDisruptionBudget: "how many instances `mesh hosts drain` and changes leave ready",
        .horizontalPodAutoscaler: "the number of instances follows the load",
    ]

    private static var earlier: String {
        var versions: [String] = []
        for version in ManifestKind.allCases.flatMap({ $0.versions.dropFirst() })
        where !versions.contains(version) {
            versions.append(version)
        }
        return versions.map { "`\($0)`" }.joined(separator: ", ")
    }

    // MARK: Fields

    /// Without what is the same in several places.
    static var lines: [ManifestField.DocumentationRow] {
        var seen: Set<String> = []
        let own = ManifestField.documentationRows(ManifestField.pod).map { line in
            let isContainer = line.path.hasPrefix("containers.")
            return ManifestField.DocumentationRow(
                path: isContainer ? String(line.path.dropFirst("containers.".count)) : line.path,
                field: line.field)
        }
        let groups: [(String, [ManifestField])] = [
            ("Deployment", ManifestField.deployment), ("StatefulSet", ManifestField.statefulSet),
            ("DaemonSet", ManifestField.daemonSet), ("Job", ManifestField.job),
            ("CronJob", ManifestField.cronJob), ("Service", ManifestField.service),
            ("Ingress", ManifestField.ingress), ("NetworkPolicy", ManifestField.networkPolicy),
            ("PersistentVolumeClaim", ManifestField.claim),
            ("HorizontalPodAutoscaler", ManifestField.autoscaler),
            ("PodDisruptionBudget", ManifestField.disruptionBudget), ("metadata", ManifestField.metadata),
        ]
        let others = groups.flatMap { kind, fields in ManifestField.documentationRows(fields, below: kind) }
        return (own + others).filter { line in
            let isRepeated = [
                "initContainers.", "readinessProbe.", "startupProbe.", "volumeClaimTemplates.",
                "jobTemplate.",
            ]
            .contains {
                line.path.contains($0)
            }
            return !isRepeated && seen.insert(line.path).inserted
        }
    }

    private static func section(_ title: String, _ rows: [(paths: [String], text: String)]) -> String {
        "## \(title)\n\n"
            + (title == "As written"
                ? "Fields of a Pod and of its container are listed without their prefix. Fields that this page doesn't list work as written, too.\n\n"
                : "")
            + "| field | |\n| --- | --- |\n"
            + rows.map { "| \($0.paths.map { "`\($0)`" }.joined(separator: ", ")) | \($0.text) |\n" }.joined()
            + "\n"
    }

    private static func rows(_ text: (ManifestField) -> String?) -> [(paths: [String], text: String)] {
        var rows: [(paths: [String], text: String)] = []
        for line in lines {
            guard let text = text(line.field) else { continue }
            if let index = rows.firstIndex(where: { $0.text == text }) {
                rows[index].paths.append(line.path)
            } else {
                rows.append(([line.path], text))
            }
        }
        return rows
    }

    private static var asWritten: [(paths: [String], text: String)] {
        rows { $0.fate == .asWritten && !$0.explanation.isEmpty ? $0.explanation : nil }
    }

    private static var others: String {
        section("With a difference", rows { if case .otherwise(let how) = $0.fate { how } else { nil } })
            + section(
                "Without effect", rows { if case .withoutEffect(let why) = $0.fate { why.text } else { nil } }
            )
            + section(
                "Refused",
                rows { if case .refused(let what, let fix) = $0.fate { "\(what); \(fix)" } else { nil } }
                    + [
                        (
                            ["hostNetwork", "hostPID", "hostIPC", "securityContext.privileged"],
                            "where they are `true`: a program has a network, processes and rights of its own"
                        ),
                        (
                            ["resources.limits.nvidia.com/gpu"],
                            "a manifest can't name a device of the host; run it from a compose file, with `devices:`"
                        ),
                    ]
            ).dropLast()
    }
}
