import type { Compat } from '../../lib/compat.ts';
import { CILIUM } from './cilium.ts';
import { KUBE_VIP } from './kube-vip.ts';
import { METALLB } from './metallb.ts';
import { OPENELB } from './openelb.ts';
import type { Project } from './project.ts';
import { PURELB } from './purelb.ts';

export type ProjectName = Compat[number];

export const PROJECTS: Readonly<Record<ProjectName, Project>> = {
  metallb: METALLB,
  purelb: PURELB,
  openelb: OPENELB,
  'kube-vip': KUBE_VIP,
  cilium: CILIUM,
};
