export { PeerRequests } from '../../../controllers/gossip/peer-requests.ts';
