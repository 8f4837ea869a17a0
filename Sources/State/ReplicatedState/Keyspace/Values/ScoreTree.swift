// An order-statistics tree of members, sorted by score and then by their bytes.
//
// Theory of operation
//
//   This is a weight-balanced tree (Adams; Δ = 3, Γ = 2 of Hirai and Yamamoto). Each node stores the size of its subtree, so both
//   finding a member's rank and finding the member at a rank take O(log n). Nodes refer to each other by index, index 0 is the
//   empty tree, and removed nodes are reused.

struct ScoreTree: Sendable {
    struct Node: Sendable {
        var score: Double
        var member: ByteString
        fileprivate var left: Int32 = 0
        fileprivate var right: Int32 = 0
        fileprivate var size: Int32
    }

    /// The node storage. Nodes are kept in pages, so growing the tree or modifying a copy of it doesn't copy all nodes.
    private struct NodeStorage {
        private var pages: ContiguousArray<ContiguousArray<Node>> = [[Node(score: 0, member: "", size: 0)]]
        private(set) var count = 1

        @inline(__always)
        subscript(index: Int) -> Node {
            _read { yield pages[index &>> 9][index & 511] }
            _modify { yield &pages[index &>> 9][index & 511] }
        }

        mutating func append(_ node: Node) {
            if count & 511 == 0 {
                pages.append([])
                pages[count &>> 9].reserveCapacity(512)
            }
            pages[count &>> 9].append(node)
            count += 1
        }
    }

    private var nodes = NodeStorage()
    private var root: Int32 = 0
    /// The head of the list of free nodes, which are linked through `left`.
    private var free: Int32 = 0

    init() {}

    var count: Int { Int(nodes[Int(root)].size) }

    // MARK: Reading

    /// The node at `rank`, 0 ..< count.
    subscript(rank: Int) -> (score: Double, member: ByteString) {
        var rank = rank
        var node = Int(root)
        while true {
            let left = Int(nodes[Int(nodes[node].left)].size)
            if rank == left { return (nodes[node].score, nodes[node].member) }
            if rank < left {
                node = Int(nodes[node].left)
            } else {
                rank -= left + 1
                node = Int(nodes[node].right)
            }
        }
    }

    /// Returns the number of leading members that satisfy `isBefore`, which must be true for a prefix of the order and false
    /// afterwards.
    func countBefore(where isBefore: (Double, ByteString) -> Bool) -> Int {
        var rank = 0
        var node = Int(root)
        while node != 0 {
            if isBefore(nodes[node].score, nodes[node].member) {
                rank += Int(nodes[Int(nodes[node].left)].size) + 1
                node = Int(nodes[node].right)
            } else {
                node = Int(nodes[node].left)
            }
        }
        return rank
    }

    func rank(of member: ByteString, score: Double) -> Int {
        countBefore { ScoreTree.isBefore($0, $1, score, member) }
    }

    /// Visits the members with the given ranks in order. `ranks` must be within 0 ..< count.
    func forEach(in ranks: Range<Int>, _ visit: (Double, ByteString) -> Void) {
        visitSubtree(root, firstRank: 0, ranks: ranks, visit)
    }

    private func visitSubtree(
        _ node: Int32, firstRank first: Int, ranks: Range<Int>, _ visit: (Double, ByteString) -> Void
    ) {
        guard node != 0, first < ranks.upperBound else { return }
        let own = first + Int(nodes[Int(nodes[Int(node)].left)].size)
        if ranks.lowerBound < own {
            visitSubtree(nodes[Int(node)].left, firstRank: first, ranks: ranks, visit)
        }
        if ranks.contains(own) { visit(nodes[Int(node)].score, nodes[Int(node)].member) }
        if ranks.upperBound > own + 1 {
            visitSubtree(nodes[Int(node)].right, firstRank: own + 1, ranks: ranks, visit)
        }
    }

    @inline(__always)
    static func isBefore(_ a: Double, _ x: ByteString, _ b: Double, _ y: ByteString) -> Bool {
        a < b || a == b && x < y
    }

    // MARK: Insertion and removal

    /// Inserts a member that must not be in the tree yet.
    mutating func insert(_ member: ByteString, score: Double) {
        let node = Node(score: score, member: member, size: 1)
        var index = free
        if index != 0 {
            free = nodes[Int(index)].left
            nodes[Int(index)] = node
        } else {
            index = Int32(truncatingIfNeeded: nodes.count)
            nodes.append(node)
        }
        root = inserting(index, into: root)
    }

    /// Removes a member, which must be in the tree with this score.
    mutating func remove(_ member: ByteString, score: Double) {
        root = removing(member, score, from: root)
        if root == 0 { self = ScoreTree() }
    }

    private mutating func inserting(_ new: Int32, into node: Int32) -> Int32 {
        guard node != 0 else { return new }
        let a = Int(new)
        let b = Int(node)
        if ScoreTree.isBefore(nodes[a].score, nodes[a].member, nodes[b].score, nodes[b].member) {
            let child = inserting(new, into: nodes[b].left)
            nodes[b].left = child
        } else {
            let child = inserting(new, into: nodes[b].right)
            nodes[b].right = child
        }
        return rebalance(node)
    }

    private mutating func removing(_ member: ByteString, _ score: Double, from node: Int32) -> Int32 {
        guard node != 0 else { return 0 }
        let index = Int(node)
        if ScoreTree.isBefore(score, member, nodes[index].score, nodes[index].member) {
            let child = removing(member, score, from: nodes[index].left)
            nodes[index].left = child
            return rebalance(node)
        }
        if ScoreTree.isBefore(nodes[index].score, nodes[index].member, score, member) {
            let child = removing(member, score, from: nodes[index].right)
            nodes[index].right = child
            return rebalance(node)
        }
        let left = nodes[index].left
        let right = nodes[index].right
        nodes[index].member = ""
        nodes[index].left = free
        free = node
        if left == 0 { return right }
        if right == 0 { return left }
        var least: Int32 = 0
        let rest = removingMinimum(right, &least)
        nodes[Int(least)].left = left
        nodes[Int(least)].right = rest
        return rebalance(least)
    }

    private mutating func removingMinimum(_ node: Int32, _ least: inout Int32) -> Int32 {
        guard nodes[Int(node)].left != 0 else {
            least = node
            return nodes[Int(node)].right
        }
        let child = removingMinimum(nodes[Int(node)].left, &least)
        nodes[Int(node)].left = child
        return rebalance(node)
    }

    private func subtreeWeight(_ node: Int32) -> Int32 { nodes[Int(node)].size + 1 }

    private mutating func rebalance(_ node: Int32) -> Int32 {
        let index = Int(node)
        let left = nodes[index].left
        let right = nodes[index].right
        if subtreeWeight(right) > 3 * subtreeWeight(left) {
            if subtreeWeight(nodes[Int(right)].left) >= 2 * subtreeWeight(nodes[Int(right)].right) {
                nodes[index].right = rotateRight(right)
            }
            return rotateLeft(node)
        }
        if subtreeWeight(left) > 3 * subtreeWeight(right) {
            if subtreeWeight(nodes[Int(left)].right) >= 2 * subtreeWeight(nodes[Int(left)].left) {
                nodes[index].left = rotateLeft(left)
            }
            return rotateRight(node)
        }
        updateSubtreeSize(node)
        return node
    }

    private mutating func rotateLeft(_ node: Int32) -> Int32 {
        let right = nodes[Int(node)].right
        nodes[Int(node)].right = nodes[Int(right)].left
        nodes[Int(right)].left = node
        updateSubtreeSize(node)
        updateSubtreeSize(right)
        return right
    }

    private mutating func rotateRight(_ node: Int32) -> Int32 {
        let left = nodes[Int(node)].left
        nodes[Int(node)].left = nodes[Int(left)].right
        nodes[Int(left)].right = node
        updateSubtreeSize(node)
        updateSubtreeSize(left)
        return left
    }

    private mutating func updateSubtreeSize(_ node: Int32) {
        let index = Int(node)
        nodes[index].size = nodes[Int(nodes[index].left)].size + nodes[Int(nodes[index].right)].size + 1
    }
}
