//! The kinds of events, in words.

use super::Tone::{Bad, Good, Plain, Warn};
use super::{Lang, Tone};

const KINDS: &[(&str, Tone, &str, &str)] = &[
    ("started", Plain, "Node started", "节点启动"),
    ("formed", Plain, "Group formed", "复制组建立"),
    ("election", Plain, "Election", "选举"),
    ("leader_changed", Good, "Leader changed", "主节点变更"),
    ("leader_ready", Good, "Leader ready", "主节点就绪"),
    ("leader_moving", Plain, "Leadership moving", "主节点切换中"),
    ("leader_not_moved", Warn, "Leadership not moved", "主节点切换未成功"),
    ("handed_over", Plain, "Leadership handed over", "主节点已移交"),
    ("peer_lost", Bad, "Contact lost", "节点失联"),
    ("peer_regained", Good, "Contact regained", "节点恢复联系"),
    ("peer_slow", Warn, "Node slow", "节点响应迟缓"),
    ("members_changed", Plain, "Members changed", "成员变更"),
    ("removed", Warn, "Node removed", "节点已移除"),
    ("topology_changed", Plain, "Topology changed", "拓扑变更"),
    ("level", Plain, "Cluster level", "集群功能级别"),
    ("level_raised", Plain, "Level raised", "功能级别提升"),
    ("access_changed", Plain, "Access table changed", "权限表变更"),
    ("certificates", Plain, "Certificates", "证书"),
    ("audit_incomplete", Warn, "Audit incomplete", "审计记录不完整"),
    ("day", Plain, "Day file", "日终文件"),
    ("fault_imposed", Warn, "Drill fault imposed", "演练故障注入"),
    ("fault_ended", Good, "Drill fault ended", "演练故障解除"),
    ("clock_off", Warn, "Clock off", "时钟偏差"),
    ("clock_right", Good, "Clock right again", "时钟恢复"),
    ("regime_degraded", Warn, "Class geo degraded", "异地级降级"),
    ("regime_restored", Good, "Class geo restored", "异地级恢复"),
    ("budget_short", Warn, "Budget too small", "降级额度不足"),
    ("budget_spent", Bad, "Budget spent", "降级额度用尽"),
    ("replica_differs", Bad, "Replica differs", "副本不一致"),
    ("outvoted", Bad, "Replica outvoted", "本副本与多数派不一致"),
    ("replicas_disputed", Bad, "Replicas disputed", "副本无法形成一致多数"),
    ("replicas_agree", Good, "Replicas agree", "副本恢复一致"),
    ("rot_found", Bad, "Log damaged", "日志损坏"),
    ("quarantined", Bad, "Quarantined", "进入检疫修复"),
    ("repaired", Good, "Repaired", "修复完成"),
    ("scrub_finding", Bad, "Damage found", "巡检发现损坏"),
    ("disk_full", Bad, "Disk full", "磁盘已满"),
    ("disk_has_room", Good, "Disk has room", "磁盘空间恢复"),
    ("disk_stalled", Bad, "Disk stalled", "磁盘停滞"),
    ("disk_moves", Good, "Disk moves again", "磁盘恢复写入"),
    ("encryption_lost", Bad, "No longer encrypted", "节点不再加密"),
    ("directory_copied", Bad, "Node runs twice", "节点重复运行"),
    ("went_back", Bad, "Data directory put back", "数据目录回退"),
    ("follower_went_back", Bad, "Follower lost entries", "从节点日志回退"),
    ("pledged", Warn, "Stopped for a takeover", "为灾备接管而暂停"),
    ("takeover_aborted", Warn, "Takeover aborted", "灾备接管中止"),
    ("took_over", Warn, "Took over", "灾备接管完成"),
    ("epoch_opened", Warn, "Epoch opened", "新纪元开始"),
    ("alone_closed", Good, "All sites take part again", "各中心重新参与"),
    ("fenced", Warn, "Fenced", "已隔离"),
    ("all_fenced", Good, "All lost nodes fenced", "原节点全部隔离"),
];

/// The tone and the name of a kind.
pub(crate) fn describe(lang: Lang, kind: &str) -> (Tone, &str) {
    let known = KINDS.iter().find(|(known, ..)| *known == kind);
    known.map_or((Plain, kind), |(_, tone, english, chinese)| (*tone, lang.t(english, chinese)))
}
