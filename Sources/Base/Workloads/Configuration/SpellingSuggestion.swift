/// Suggests the intended word for a misspelt one.
package enum SpellingSuggestion {
    /// Returns the known word that is closest to `word`, or nil if none is close enough.
    package static func closestMatch(to word: String, in known: [String]) -> String? {
        let word = Array(word.prefix(64).lowercased())
        let best = known.map { (name: $0, distance: editDistance(word, Array($0))) }
            .min { $0.distance < $1.distance }
        guard let best, best.distance <= max(1, best.name.count / 3) else { return nil }
        return best.name
    }

    package static func editDistance(_ left: String, _ right: String) -> Int {
        editDistance(Array(left.prefix(64)), Array(right))
    }

    /// Returns the edit distance, counting insertions, deletions, substitutions and adjacent transpositions (optimal string alignment).
    private static func editDistance(_ left: [Character], _ right: [Character]) -> Int {
        var rows = [Array(0...right.count)]
        for (i, a) in left.enumerated() {
            var row = [i + 1]
            for (j, b) in right.enumerated() {
                var least = min(row[j] + 1, rows[i][j + 1] + 1, rows[i][j] + (a == b ? 0 : 1))
                if i > 0, j > 0, a == right[j - 1], left[i - 1] == b {
                    least = min(least, rows[i - 1][j - 1] + 1)
                }
                row.append(least)
            }
            rows.append(row)
        }
        return rows[left.count][right.count]
    }
}
